"""Validation of values: types of map keys, and nesting depth.

The sender checks both. The receiver checks the depth again: msgpack accepts any depth,
so a deeply nested value from a peer could exhaust the node's stack.
"""

from __future__ import annotations

from enum import Enum
from typing import Any, Final

from clusterkit.values.classes import registration
from clusterkit.values.mutable import LEAVES
from clusterkit.values.undecodable import Undecodable as Undecodable  # noqa: PLC0414

MAX_DEPTH: Final = 64
"""Levels to which containers may nest in a value. Both ends check it."""

MAX_LEVELS: Final = 2 * MAX_DEPTH + 4
"""Bounds recursion into values whose depth was not checked, as mypyc's code has no
recursion limit. An instance and its content may take a level each."""

DEEPER: Final = f"nested deeper than {MAX_DEPTH}"
KEYS: Final = frozenset({str, bytes, int})
"""The usual types of keys; `is_key` knows all."""
NO_KEY: Final = "is not a plain value, a member of an enum or a tuple of these"
CONTAINERS: Final = frozenset({list, dict, tuple, set, frozenset})


class TooDeep(ValueError):
    """A value nests deeper than `MAX_DEPTH`."""


def check_container(value: Any, room: int) -> None:
    """Check the keys and the nesting depth of the items of a container.

    Every message passes through here, so this takes one pass, and no call per leaf.

    Args:
        value: A list, tuple, set or map.
        room: One more than the levels of containers that `value` may hold.

    Raises:
        TooDeep: The items of `value` nest `room` levels deep or deeper.
        ValueError: A map has a key that `is_key` refuses.
    """
    if type(value) is dict:
        for key, item in value.items():
            if type(key) not in KEYS:
                check_value(key, room)
                if not is_key(key):
                    raise ValueError(f"a map has a key that {NO_KEY}")
            if type(item) not in LEAVES:
                check_value(item, room)
    elif len(value) < 8 or not LEAVES.issuperset(map(type, value)):
        for item in value:
            if type(item) not in LEAVES:
                check_value(item, room)


def is_key(key: Any, room: int = MAX_DEPTH) -> bool:
    """Return whether a value may be the key of a map.

    A receiver that cannot hash a key loses the whole frame. So no key may depend on its
    version of an application's class.
    """
    # Imported late: its `decimal` and `uuid` would slow down `import clusterkit`.
    from clusterkit.values.classes import state_types, subclasses  # noqa: PLC0415
    from clusterkit.values.packed import extensions  # noqa: PLC0415

    if type(key) in (tuple, frozenset):
        return room > 0 and all(is_key(item, room - 1) for item in key)
    if isinstance(key, Enum) or registration.registered_name(type(key)):
        return isinstance(key, Enum)
    cls = type(subclasses.as_base(key))
    is_native = cls in LEAVES or cls in extensions.ENCODERS
    return is_native or state_types.library_name(cls) is not None


def check_value(value: Any, room: int) -> None:
    """Check a value that is not a leaf, and its items; see `check_container`."""
    if type(value) not in CONTAINERS:
        parts = registration.instance_parts(value)
        if parts is None or type(parts[1]) in LEAVES:
            return  # packing fails if the value cannot be sent
        value = parts[1]
    if room <= 1:
        raise TooDeep(DEEPER)
    if type(value) in CONTAINERS:
        check_container(value, room - 1)
    else:  # an instance, for which another one is sent
        check_value(value, room - 1)


def is_too_deep(value: Any) -> bool:
    """Return whether an outgoing value nests deeper than `MAX_DEPTH`."""
    try:
        check_container([value], MAX_DEPTH + 1)
    except ValueError as error:
        return isinstance(error, TooDeep)
    return False


def too_deep(value: Any, room: int = MAX_DEPTH) -> bool:
    """Return whether items of an incoming container nest deeper than `room`."""
    for item in value.values() if type(value) is dict else value:
        nests = type(item) not in LEAVES and type(item) in CONTAINERS
        if nests and (room < 1 or too_deep(item, room - 1)):
            return True
    return False


def holds_undecodable(value: Any) -> Undecodable | None:
    """Return the first `Undecodable` inside `value`, or None.

    Only lists and maps can contain one, because an extension value with one inside is
    undecodable itself. Check the depth first: this function recurses.
    """
    if type(value) is Undecodable:
        return value
    if type(value) is dict:
        value = [*value.keys(), *value.values()]
    if type(value) is list:
        return next(filter(None, map(holds_undecodable, value)), None)
    return None
