"""The one definition of *mutable data*, which two owners must not share by accident.

It is a list, dict, set, deque or bytearray, or an *instance* that is not frozen. An instance is an
object of a dataclass, a pydantic model or an attrs class. A tuple or a frozen instance cannot
change, but may hold mutable data.

No annotation is evaluated here, so these functions also work while a module is being imported.
"""

from __future__ import annotations

import dataclasses
from collections import Counter, OrderedDict, defaultdict, deque
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

LEAVES: Final = frozenset(
    {type(None), bool, int, float, str, bytes, bytearray, memoryview}
)
"""Types of values that contain no other values."""

CONTAINERS: Final = frozenset(
    {dict, defaultdict, OrderedDict, Counter, list, deque, set, bytearray}
)
"""The standard library's mutable containers."""

IMMUTABLE: Final = frozenset({type(None), bool, int, float, str, bytes})


def are_immutable(values: Iterable[Any]) -> bool:
    """Return whether none of some values needs a copy."""
    return IMMUTABLE.issuperset(map(type, values))


@lru_cache(maxsize=1024)
def is_mutable(cls: Any) -> bool:
    """Return whether the instances of a class are mutable data themselves."""
    if issubclass(cls, tuple(CONTAINERS)):
        return True
    config = cls.model_config if hasattr(cls, "__pydantic_root_model__") else {}
    is_frozen = (
        config.get("frozen")
        or getattr(getattr(cls, "__dataclass_params__", None), "frozen", False)
        or getattr(cls.__setattr__, "__name__", "") == "_frozen_setattrs"  # attrs
    )
    return not is_frozen and bool(
        instance_fields(cls) or config.get("extra") == "allow"
    )


@lru_cache(maxsize=1024)
def instance_fields(cls: Any) -> tuple[str, ...]:
    """Return the names of the fields of a dataclass, model or attrs class; else none."""
    if hasattr(cls, "__pydantic_root_model__"):
        return tuple(cls.model_fields)
    if dataclasses.is_dataclass(cls):
        return tuple(field.name for field in dataclasses.fields(cls))
    return tuple(field.name for field in getattr(cls, "__attrs_attrs__", ()))


def has_identity(cls: Any) -> bool:
    """Return whether instances compare by identity, as locks and clients do.

    Such an object is shared on purpose, even if it has fields. Only in a state or a message
    does it count as data.
    """
    return cls.__eq__ is object.__eq__
