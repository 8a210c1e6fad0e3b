"""Every error survives `pickle`, `copy` and `deepcopy`, whatever its constructor takes."""

import copy
import errno
import importlib
import inspect
import pickle  # noqa: TID251 - only what the test has pickled itself
import pkgutil
from dataclasses import dataclass

import pytest

import clusterkit
from clusterkit.errors import NodeDown, NotAllReached, Rejected, RemoteFault
from clusterkit.runtime import rejections


def pickled(protocol):
    return lambda error: pickle.loads(pickle.dumps(error, protocol))


WAYS = {"copy": copy.copy, "deepcopy": copy.deepcopy}
WAYS |= {f"pickle {n}": pickled(n) for n in (0, pickle.HIGHEST_PROTOCOL)}
EACH_WAY = pytest.mark.parametrize("way", WAYS.values(), ids=WAYS)


def own_errors():
    for found in pkgutil.walk_packages(clusterkit.__path__, "clusterkit."):
        # The modules of the app for Django need its settings, and define no errors.
        if not found.name.endswith("__main__") and ".django." not in found.name:
            importlib.import_module(found.name)
    classes = [BaseException]
    for cls in classes:  # the list grows meanwhile
        classes += type.__subclasses__(cls)
    return {cls for cls in classes if cls.__module__.startswith("clusterkit.")}


def example_of(cls):
    """Return an error with another text for each parameter of its constructor."""
    if not inspect.isfunction(cls.__init__):
        return cls("text")
    args, kwargs = [], {}
    for parameter in inspect.signature(cls).parameters.values():
        if parameter.kind is parameter.VAR_KEYWORD:
            kwargs |= {"call_id": 7, "to": "bank@b", "event": "pay"}
        elif parameter.kind is parameter.KEYWORD_ONLY:
            kwargs[parameter.name] = f"some {parameter.name}"
        else:
            args.append(f"some {parameter.name}")
    return cls(*args, **kwargs)


def seen(error):
    names = [name for name in dir(error) if not name.startswith("__")]
    values = {name: getattr(error, name, None) for name in [*names, "__notes__"]}
    data = {name: value for name, value in values.items() if not callable(value)}
    return type(error), str(error), repr(error), data


@EACH_WAY
def test_every_error_of_the_package_keeps_class_text_attributes_and_notes(way):
    classes = own_errors()
    assert len(classes) > 70
    for cls in classes:
        error = example_of(cls)
        error.add_note("a note")
        error.later = [1]
        assert seen(way(error)) == seen(error), cls


class Overdrawn(Rejected):
    def __init__(self, account, *, missing):
        super().__init__(f"{account} lacks {missing}")
        self.missing = missing


class Slotted(Rejected):
    __slots__ = ("amount", "unset")

    def __init__(self, amount, currency):
        super().__init__(f"{amount} {currency}")
        self.amount = amount


@dataclass(frozen=True)
class Frozen(Rejected):
    amount: int


@dataclass(frozen=True, slots=True)
class FrozenSlotted(Rejected):
    amount: int


class NoFile(FileNotFoundError, Rejected):
    def __init__(self, name):
        super().__init__(errno.ENOENT, "no such file", name)


class Late(Rejected, TimeoutError):
    pass


class NoKey(KeyError, Rejected):
    def __new__(cls, *, key):
        return super().__new__(cls)

    def __init__(self, *, key):
        super().__init__(key)


@EACH_WAY
@pytest.mark.parametrize(
    "error",
    [
        Overdrawn("ann", missing=5),
        Slotted(5, "EUR"),
        Frozen(amount=5),
        FrozenSlotted(amount=5),
        NoFile("a.txt"),
        Late(errno.ETIMEDOUT, "late"),
        NoKey(key="k"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_so_does_a_rejection_of_an_application(error, way):
    vars(error).update(to="bank@b", event="pay", __notes__=["a note"])
    assert seen(way(error)) == seen(error)


class OwnWay(Rejected):
    def __reduce__(self):
        return OwnWay, ("its own way",)


@EACH_WAY
def test_a_subclass_may_say_how_it_is_pickled(way):
    assert way(OwnWay("text")).args == ("its own way",)


@EACH_WAY
def test_errors_within_errors_and_cycles_survive(way):
    failures = {"a": NodeDown("down", "not sent"), "b": RemoteFault("KeyError", "k")}
    error = NotAllReached("2 of 3", failures)
    error.itself = error
    made = way(error)
    assert [*map(seen, made.failures.values())] == [*map(seen, failures.values())]
    assert made.itself is (error if way is copy.copy else made)


def test_a_note_on_a_copy_leaves_the_original_alone():
    error = Rejected("no")
    error.add_note("first")
    copy.copy(error).add_note("second")
    assert error.__notes__ == ["first"]


@EACH_WAY
def test_a_rejection_of_a_script_that_was_imported_twice_survives(way):
    twin = type("Overdrawn", (Rejected,), {"__module__": "__main__"})
    error = rejections._joint((Overdrawn, twin))("ann", missing=5)
    made = way(error)
    assert isinstance(made, Overdrawn)
    assert seen(made)[1:] == seen(error)[1:]
