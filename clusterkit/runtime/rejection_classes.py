"""Finds the class of a `Rejected` that arrives from another actor."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import Rejected, rebuilt, subclasses
from clusterkit.wire.registration import same_source

if TYPE_CHECKING:
    from collections.abc import Iterator

_joints: Final[dict[tuple[type[Rejected], ...], type[Rejected]]] = {}


def rejection_class(code: str, name: object = None) -> type[Rejected]:
    """Return the class for a rejection; `Rejected` if this process has none for it.

    Args:
        code: Its code.
        name: The name of its class, if that has no code of its own.
    """
    found = subclasses(Rejected).get(code, Rejected)
    if name is not None:
        named = (c for c in _below(found) if c.__name__ == name and c.code == code)
        found = next(named, found)
    return _with_twins(found)


def _with_twins(found: type[Rejected]) -> type[Rejected]:
    # A script is imported again if its own actors import it. Its classes exist twice
    # then, and either of both may be the one that the caller expects.
    twins = [c for c in _below(Rejected) if c is not found and _is_twin(c, found)]
    return _joint((found, *twins)) if twins else found


def _below(cls: type[Rejected]) -> Iterator[type[Rejected]]:
    """Yield a class and its subclasses, those nearest to it first."""
    level = [cls]
    while level:
        yield from level
        level = [sub for cls in level for sub in cls.__subclasses__()]


def _is_twin(cls: type[Rejected], other: type[Rejected]) -> bool:
    return (
        cls.__qualname__ == other.__qualname__
        and cls.__module__ != other.__module__
        and same_source(cls, other)
    )


def _joint(classes: tuple[type[Rejected], ...]) -> type[Rejected]:
    """Return a class whose instances `except` takes for instances of each class."""
    joint = _joints.get(classes)
    if joint is None:
        first = classes[0]
        names = {
            "__module__": first.__module__,
            "__qualname__": first.__qualname__,
            "__reduce_ex__": _reduce_joint,
        }
        try:
            joint = type(first.__name__, classes, names)
        except TypeError:  # they have slots
            joint = first
        _joints[classes] = joint
    return joint


def _reduce_joint(error: Rejected, protocol: int) -> Any:
    """Pickle an error of a joint class, which no module has, by its first class."""
    joint = type(error)
    first: type[Rejected] = joint.__bases__[0]
    reduced: Any = first.__reduce_ex__(error, protocol)
    make, args, *rest = reduced
    if make is rebuilt:
        return _rebuilt_joint, (first, *args[1:]), *rest
    return first if make is joint else make, args, *rest


def _rebuilt_joint(cls: type[Rejected], *parts: Any) -> Rejected:
    return rebuilt(_with_twins(cls), *parts)
