"""`@frozen`: frozen dataclasses with slots whose methods are generated at first use.

`dataclass(frozen=True, slots=True)` generates and compiles the source of its methods,
which takes 1.1 ms and more for a class. That was two thirds of the time to import
clusterkit, though a program uses few of its classes. `@frozen` creates the class in
0.05 ms, and has `dataclass` generate the methods when the first of them is needed.

Until then a descriptor stands in for each generated name (`LATE`). The first lookup of
any of them, by an instantiation, `fields`, `match`, `inspect.signature` or `pickle`,
generates all methods and replaces the descriptors. From then on the class has the same
functions that `dataclass` makes, and is as fast.
"""

from __future__ import annotations

import sys
from dataclasses import FrozenInstanceError, dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar, dataclass_transform, overload

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

T = TypeVar("T")

LATE: Final = (
    *("__init__", "__repr__", "__eq__", "__hash__", "__getstate__", "__setstate__"),
    *("__match_args__", "__dataclass_params__", "__dataclass_fields__"),
    *(("__replace__",) if sys.version_info >= (3, 13) else ()),
)
"""The names that `dataclass` adds to a class, without `__setattr__` and
`__delattr__`."""

ORDER: Final = ("__lt__", "__le__", "__gt__", "__ge__")
"""The names that `dataclass` adds with `order=True`."""


@overload
def frozen(cls: type[T], /) -> type[T]: ...
@overload
def frozen(
    *, kw_only: bool = False, order: bool = False
) -> Callable[[type[T]], type[T]]: ...
@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def frozen(cls: Any = None, /, *, kw_only: bool = False, order: bool = False) -> Any:
    """Turn a class into a frozen dataclass with slots; generate its methods later.

    Its fields, methods and errors are those of a frozen `dataclass` with slots, and
    classes may derive from it with either decorator. Its module needs `from __future__
    import annotations`. `InitVar` and `KW_ONLY` are not supported. An error in a
    field's definition is raised when the methods are generated.

    Args:
        cls: The class.
        kw_only: Whether all fields are keyword-only.
        order: Whether instances are compared by their fields.

    Returns:
        A new class with slots.

    Guarantees:
        Thread-safe: two threads that need the first method at the same time both
        generate all methods from the original class, so either result may stay.
    """
    make = partial(_frozen, options={"kw_only": kw_only, "order": order})
    return make if cls is None else make(cls)


def _frozen(cls: type, options: Mapping[str, bool]) -> type:
    # The original class body with its defaults, which `dataclass` needs later.
    own = {"__dict__", "__weakref__"}
    written = {key: value for key, value in vars(cls).items() if key not in own}
    written["__qualname__"] = cls.__qualname__
    slotted = _with_slots(cls, written)

    def complete() -> Mapping[str, Any]:
        twin = type(cls)(cls.__name__, cls.__bases__, written.copy())
        generated: type = dataclass(frozen=True, slots=True, **options)(twin)
        # A copy: the garbage collector empties the namespace of a class that it frees.
        made = dict(vars(generated))
        for name in late:
            # Keep what a program, or a test's patch, has assigned meanwhile.
            if type(vars(slotted).get(name)) is _Late:
                setattr(slotted, name, made[name])
        return made

    names = (*LATE, *ORDER) if options["order"] else LATE
    # Python sets `__hash__` to None in a class that defines `__eq__`.
    late = [name for name in names if written.get(name) is None]
    for name in late:
        setattr(slotted, name, _Late(name, complete))
    return slotted


def _with_slots(cls: type, written: Mapping[str, Any]) -> type:
    names = [n for n, kind in cls.__annotations__.items() if "ClassVar" not in kind]
    slots = [vars(base).get("__slots__", ()) for base in cls.__mro__]
    taken = {s for some in slots for s in ([some] if isinstance(some, str) else some)}
    members = {key: value for key, value in written.items() if key not in names}
    members["__slots__"] = tuple(name for name in names if name not in taken)
    slotted: Any = type(cls)(cls.__name__, cls.__bases__, members)

    def set_attribute(self: object, name: str, value: object) -> None:
        if type(self) is slotted or name in slotted.__dataclass_fields__:
            raise FrozenInstanceError(f"cannot assign to field {name!r}")
        super(slotted, self).__setattr__(name, value)

    def delete_attribute(self: object, name: str) -> None:
        if type(self) is slotted or name in slotted.__dataclass_fields__:
            raise FrozenInstanceError(f"cannot delete field {name!r}")
        super(slotted, self).__delattr__(name)

    slotted.__setattr__, slotted.__delattr__ = set_attribute, delete_attribute
    return slotted  # type: ignore[no-any-return]


class _Late:
    """Stands in for a method or attribute that `dataclass` has not generated yet."""

    __slots__ = ("_complete", "_name")

    def __init__(self, name: str, complete: Callable[[], Mapping[str, Any]]) -> None:
        self._name = name
        self._complete = complete

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        made = self._complete()[self._name]
        return made.__get__(instance, owner) if hasattr(made, "__get__") else made
