"""`Rejected` and other errors of handlers, as their callers receive them."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from types import ModuleType
from uuid import uuid4

import pytest

from clusterkit import GenServer, Rejected, call
from clusterkit.errors import (
    CallError,
    RemoteFault,
)
from tests.unit.nodes import pair, statistics_of, virtual
from tests.waiting import until


class Overdrawn(Rejected):
    code = "overdrawn"

    def __init__(self, account, amount):
        self.account = account
        super().__init__(account, amount)


class Mute(Rejected):
    code = "mute"


class Overdue(Rejected):
    """A refusal with attributes that are not its arguments."""

    code = "overdue"
    __slots__ = ("days",)

    def __init__(self, days, **more):
        super().__init__(f"{days} days late")
        self.days = days
        vars(self).update(more)

    def __str__(self):
        return f"{self.days} days"


class Bank(GenServer):
    @call
    async def draw(self, *args):
        raise Overdrawn(*args)

    @call(concurrent=True)
    async def draw_beside(self, *args):
        raise Overdrawn(*args)

    @call
    async def refuse(self, *args):
        raise Rejected(*args)

    @call
    async def refuse_with(self, value):
        raise Mute(value)

    @call
    async def lend(self, days, more):
        odd = {"int": 2**70, "object": object(), "long": "x" * 2_000_000}
        more = {key: odd.get(str(value), value) for key, value in more.items()}
        raise Overdue(days, **more)

    @call
    async def ask_to_lend(self, actor, *args):
        await self.node.call(actor, "lend", *args)

    @call
    async def hidden(self):
        # A class that the caller's process does not have.
        cls = type("Local", (Rejected,), {"code": f"local-{self.caller.node}"})
        error = cls("why")
        cls.code = "no longer known"
        error.code = "unheard of"
        raise error

    @call
    async def forward(self):
        await self.node.call("bank2", "draw", "deep", 1)

    @call
    async def stumble(self, actor, *args):
        await self.node.call(actor, "draw_nothing", *args)

    @call
    async def balance(self):
        return 0


@pytest.mark.parametrize("event", ["draw", "draw_beside"])
@pytest.mark.parametrize("target", ["bank", "bank@b"])
@virtual
async def test_a_rejection_arrives_with_its_class_and_arguments(target, event):
    async with pair(actors={"bank": Bank}) as (a, b):
        node = b if target == "bank" else a
        with pytest.raises(Overdrawn) as caught:
            await node.call(target, event, "mine", 100)
        assert caught.value.args == ("mine", 100)
        assert caught.value.to == "bank@b"
        assert caught.value.event == event
        assert [s.restarts for s in b.statistics().actors if s.name == "bank"] == [0]


@pytest.mark.parametrize("copy_local", [False, True])
@pytest.mark.parametrize("target", ["bank", "bank@b"])
@virtual
async def test_a_rejection_arrives_with_its_attributes(target, copy_local):
    async with pair(actors={"bank": Bank}, copy_local=copy_local) as (a, b):
        node = b if target == "bank" else a
        with pytest.raises(Overdue) as caught:
            await node.call(target, "lend", 3, {"books": ["Emma"], "to": "me"})
        error = caught.value
        assert (error.days, error.books, str(error)) == (3, ["Emma"], "3 days")
        assert error.args == ("3 days late",)
        assert (error.to, error.event) == ("bank@b", "lend")


@virtual
async def test_the_attributes_of_a_rejection_that_is_passed_on_arrive():
    async with pair(actors={"bank": Bank, "bank2": Bank}) as (a, _):
        with pytest.raises(Overdue) as caught:
            await a.call("bank@b", "ask_to_lend", "bank2", 3, {"book": "Emma"})
        assert (caught.value.days, caught.value.book) == (3, "Emma")


@virtual
async def test_an_attribute_that_cannot_be_sent_arrives_as_text():
    config = {"max_message": 1_000_000}
    async with pair(actors={"bank": Bank}, config=config) as (a, _):
        more = {"n": "int", "o": "object", "long": "long", "good": [1]}
        with pytest.raises(Overdue) as caught:
            await a.call("bank@b", "lend", 3, more)
        error = caught.value
        assert (error.n, error.good, error.days) == (str(2**70), [1], 3)
        assert "object" in error.o
        assert error.long.startswith("xxx")
        assert error.args == ("3 days late",)


@virtual
async def test_attributes_that_are_too_large_together_leave_the_arguments_as_they_are():
    async with pair(actors={"bank": Bank}, config={"max_message": 4_096}) as (a, _):
        with pytest.raises(Overdue) as caught:
            await a.call("bank@b", "lend", 3, {f"a{n}": "x" * 80 for n in range(30)})
        assert caught.value.args == ("3 days late",)


@virtual
async def test_a_rejection_without_a_subclass_arrives():
    async with pair(actors={"bank": Bank}) as (a, _):
        with pytest.raises(Rejected) as caught:
            await a.call("bank@b", "refuse", "closed", 7)
        assert type(caught.value) is Rejected
        assert caught.value.args == ("closed", 7)


@pytest.mark.parametrize("value", [{"a": [1, 2]}, [None, True], (1, 2), b"raw"])
@virtual
async def test_any_value_that_can_be_sent_may_be_an_argument_of_a_rejection(value):
    async with pair(actors={"bank": Bank}) as (a, _):
        with pytest.raises(Mute) as caught:
            await a.call("bank@b", "refuse_with", value)
        assert caught.value.args == (value,)


@virtual
async def test_an_argument_that_cannot_be_sent_arrives_as_text():
    class Odd(GenServer):
        @call
        async def refuse(self, how):
            values = {"int": 2**70, "object": object(), "text": "\ud800"}
            raise Mute(values[how])

        @call
        async def long(self):
            raise Mute("x" * 2_000_000)

    async with pair(actors={"odd": Odd}, config={"max_message": 1_000_000}) as (a, b):
        for how, text in (("int", str(2**70)), ("object", "object"), ("text", "ud800")):
            with pytest.raises(Mute) as caught:
                await a.call("odd@b", "refuse", how)
            assert text in caught.value.args[0]
        with pytest.raises(Mute) as caught:
            await a.call("odd@b", "long")
        assert caught.value.args[0].startswith("xxx")
        assert [s.restarts for s in b.statistics().actors if s.name == "odd"] == [0]


@virtual
async def test_a_rejection_of_an_unknown_class_keeps_its_code():
    async with pair(actors={"bank": Bank}) as (a, _):
        with pytest.raises(Rejected) as caught:
            await a.call("bank@b", "hidden")
        assert type(caught.value) is Rejected
        assert caught.value.code == "unheard of"
        assert caught.value.args == ("why",)


@virtual
async def test_a_handler_passes_on_the_rejection_of_another_actor():
    async with pair(actors={"bank": Bank, "bank2": Bank}) as (a, _):
        with pytest.raises(Overdrawn) as caught:
            await a.call("bank@b", "forward")
        assert caught.value.args == ("deep", 1)


@pytest.mark.parametrize(
    ("actor", "args", "error"),
    [
        ("nobody", (), "NoSuchActor"),
        ("bank2", (), "NoSuchHandler"),
        ("picky", (1,), "BadArguments"),
    ],
)
@virtual
async def test_a_handler_crashes_on_other_errors_of_another_actor(actor, args, error):
    class Picky(GenServer):
        @call
        async def draw_nothing(self): ...

    actors = {"bank": Bank, "bank2": Bank, "picky": Picky}
    async with pair(actors=actors) as (a, b):
        with pytest.raises(RemoteFault) as caught:
            await a.call("bank@b", "stumble", actor, *args)
        assert caught.value.type == error
        await until(lambda: statistics_of(b, "bank").restarts)


@virtual
async def test_every_call_error_has_the_target_and_the_event():
    async with pair(actors={"bank": Bank}) as (a, _):
        for target, event in (("nobody@b", "x"), ("bank@b", "x"), ("bank@b", "draw")):
            with pytest.raises(CallError) as caught:
                await a.call(target, event, 1, 2)
            assert caught.value.to == target
            assert caught.value.event == event
            assert str(caught.value).startswith(f"{target} {event}: ")


@dataclass(frozen=True)
class Frozen(Rejected):
    """An error that is a dataclass, and does not call the constructor of `Rejected`."""

    code = "frozen"
    degrees: int


class Unnamed(Overdrawn):
    """A class that was given no code of its own."""


class Refusing(GenServer):
    @call
    async def serial(self, kind, *args):
        raise KINDS[kind](*args)

    @call(concurrent=True)
    async def beside(self, kind, *args):
        raise KINDS[kind](*args)


KINDS = {"frozen": Frozen, "unnamed": Unnamed}


@pytest.mark.parametrize("event", ["serial", "beside"])
@pytest.mark.parametrize("target", ["x", "x@b"])
@virtual
async def test_a_rejection_may_be_a_frozen_dataclass(target, event):
    async with pair(actors={"x": Refusing}) as (a, b):
        with pytest.raises(Frozen) as caught:
            await (a if "@" in target else b).call(target, event, "frozen", -5)
        assert (caught.value.degrees, caught.value.to) == (-5, "x@b")
        assert str(Frozen(-5)) == "-5"
        assert statistics_of(b, "x").restarts == 0


@pytest.mark.parametrize("target", ["x", "x@b"])
@virtual
async def test_a_rejection_without_a_code_of_its_own_arrives_with_its_class(target):
    async with pair(actors={"x": Refusing}) as (a, b):
        with pytest.raises(Unnamed) as caught:
            await (a if "@" in target else b).call(target, "serial", "unnamed", "me", 5)
        assert (caught.value.account, caught.value.code) == ("me", "overdrawn")


@virtual
async def test_either_class_of_a_script_that_its_actors_import_is_caught(monkeypatch):
    classes, code = (
        [],
        f"closed_{uuid4().hex}",
    )  # the classes of an earlier run may live on
    for name in ("__main__", "script"):
        module = ModuleType(name)
        module.__file__ = "/script.py"
        monkeypatch.setitem(sys.modules, name, module)
        names = {"__module__": name, "__qualname__": "Closed", "code": code}
        classes.append(type("Closed", (Rejected,), names))
    async with pair(actors={"x": Refusing}) as (a, _):
        for raised in classes:
            monkeypatch.setitem(KINDS, "closed", raised)
            for expected in classes:
                with pytest.raises(expected, match="for today"):
                    await a.call("x@b", "serial", "closed", "for today")
