"""Which classes are the states of durable entities, and of which version.

An instance of such a class is sent with a *version tag*: the kinds whose state it is, and their
version. `values/changes/migration.py` reads an instance that has another version.

The tag names the kinds, because two kinds may share a class, and a process may import
only one of them. If they differ in `version` or `migrate`, nothing tells whose an instance
is, so it gets no tag.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias
from weakref import WeakKeyDictionary

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from clusterkit.values.rows.row import StateCodec


class EntityClass(NamedTuple):
    """A class of durable entities. `codec` makes the codec of its states."""

    kind: str
    version: int
    migrate: object
    codec: Callable[[], StateCodec]


class Versioned(NamedTuple):
    """The tag of a class, `[*kinds, version]`, its encoding, and a class of entities that has it."""

    tag: list[Any]
    packed: bytes
    entity: EntityClass


ReadStates: TypeAlias = "Callable[[Any], Iterable[tuple[type, EntityClass]]]"

_unread: WeakKeyDictionary[type, ReadStates] = WeakKeyDictionary()
_entities: dict[type, dict[tuple[str, str], EntityClass]] = {}


def declare(entity: type, read: ReadStates) -> None:
    """Note a class of entities.

    Args:
        entity: The class. It replaces one that a reload of its module has outdated.
        read: Returns the classes of its state, each with the `EntityClass`. It runs when a message
            first needs it, and again later if it raises `NameError`.
    """
    _unread[entity] = read


def versioned(cls: type) -> Versioned | None:
    """Return the tag of a class; None if its instances carry no version."""
    for entity, read in list(_unread.items()):
        try:
            for state, described in read(entity):
                place = entity.__module__, entity.__qualname__
                _entities.setdefault(state, {})[place] = described
        except NameError:  # the type of its state is not defined yet
            continue
        _unread.pop(entity, None)
    entities = list(_entities.get(cls, {}).values())
    if len({(each.version, each.migrate) for each in entities}) != 1:
        return None
    import msgpack  # noqa: PLC0415 - it would slow down `import clusterkit`

    tag = [*sorted({each.kind for each in entities}), entities[0].version]
    return Versioned(tag, msgpack.packb(tag), entities[0])
