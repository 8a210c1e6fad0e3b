"""Finds the dataclasses, models and enums that the annotations of an application name.

An annotation is only noted when its function is defined. It is read when a message first
needs a class that is not registered. So imports stay fast, and never fail here.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from enum import EnumType
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    Final,
    NamedTuple,
    get_args,
    get_origin,
)
from weakref import WeakKeyDictionary

from clusterkit.values.classes.class_codecs import conversion_of
from clusterkit.values.mutable import LEAVES

if TYPE_CHECKING:
    from collections.abc import Iterable


CONVERTED: Final = "class "
"""Begins the name of a class for which `converts_if_annotated` holds."""


class Annotation(NamedTuple):
    """An annotation, with the global names and the class among which its text is read.

    Attributes:
        failed_at: How many global names there were when one that it needs was missing.
    """

    value: Any
    names: dict[str, Any]
    owner: type | None
    failed_at: int = -1

    @classmethod
    def of_class(cls, value: Any, owner: type) -> Annotation:
        """Return an annotation that stands in the body of a class."""
        module = sys.modules.get(owner.__module__)
        return cls(value, getattr(module, "__dict__", {}), owner)

    @property
    def key(self) -> object:
        """What is equal for annotations that name the same classes."""
        try:
            hash(shape := _shape(self.value))
        except TypeError:
            return id(self.value)
        return shape, id(self.names), self.owner


def _shape(value: Any) -> object:
    """Return an annotation without its metadata, which is new in each closure."""
    origin = get_origin(value)
    if origin is Annotated:
        return origin, _shape(get_args(value)[0])
    if origin is None or origin is Callable:
        return origin or value
    return origin, *map(_shape, get_args(value))


class AnnotatedClasses:
    """The classes that annotations name.

    Any thread may use it without a lock, since reading an annotation twice does no harm.
    """

    def __init__(self) -> None:
        self._noted: dict[object, Annotation] = {}
        self._unread: dict[object, Annotation] = {}
        self._classes: dict[str, dict[type, None]] = {}  # by name, the oldest first

    def add(self, annotation: Annotation) -> bool:
        """Note an annotation; return whether it is new."""
        key = annotation.key
        if key in self._noted:
            return False
        self._unread[key] = self._noted[key] = annotation
        return True

    def named(self, name: str) -> list[type]:
        """Return the classes that have a name, the oldest first."""
        waiting = self._unread.copy().items()
        unread = {key: one for key, one in waiting if one.failed_at != len(one.names)}
        failed: list[Any] = []
        for cls in _classes_in(unread.values(), failed) if unread else ():
            self.adopt(cls)
        undefined = {each.key: each for each in map(Annotation._make, failed)}
        self._unread.update(undefined)  # their modules may define them later
        for key in unread.keys() - undefined.keys():
            self._unread.pop(key, None)
        return list(self._classes.get(name, ()))

    def adopt(self, cls: type) -> None:
        """Treat a class as annotated, but not the classes of its fields."""
        self._classes.setdefault(name_if_annotated(cls), {})[cls] = None

    def newest(self) -> dict[str, type]:
        """Return the newest class of each name."""
        self.named("")  # reads the annotations
        return {name: [*each][-1] for name, each in [*self._classes.items()]}


# Weak, since a reference to a class of ormsgpack turns off `native_validation`.
_TRAVELS: Final[WeakKeyDictionary[type, bool]] = WeakKeyDictionary()


def travels_if_annotated(cls: type) -> bool:
    """Return whether an annotation is enough to let the instances of a class travel."""
    if (travels := _TRAVELS.get(cls)) is None:
        travels = _TRAVELS[cls] = _travels(cls)
    return travels


def name_if_annotated(cls: type) -> str:
    """Return the name under which an annotation lets a class travel."""
    return ("" if travels_if_annotated(cls) else CONVERTED) + cls.__name__


def classes_in(annotations: Iterable[Annotation]) -> list[type]:
    """Return the classes that some annotations would let travel."""
    return _classes_in(annotations, [])


def _travels(cls: type) -> bool:
    return not (_is_plain(cls) or _is_excluded(cls)) and conversion_of(cls) is not None


def _is_plain(cls: type) -> bool:
    """Return whether a class travels as its base class, if at all. A `StrEnum` does."""
    # Imported late: its `decimal` and `uuid` would slow down `import clusterkit`.
    from clusterkit.values.packed.extensions import ENCODERS  # noqa: PLC0415

    return issubclass(cls, (*LEAVES, *ENCODERS, list, dict))


def converts_if_annotated(cls: type) -> bool:
    """Return whether an annotation lets a class travel by `state_types.py`."""
    if _is_excluded(cls) or cls.__module__.startswith("pydantic."):
        return False
    if issubclass(cls, tuple):
        return hasattr(cls, "_field_defaults")
    marks = ("__attrs_attrs__", "__get_pydantic_core_schema__")
    is_marked = any(hasattr(cls, mark) for mark in marks)
    return is_marked and not _is_plain(cls) and conversion_of(cls) is None


def is_ours(thing: object) -> bool:
    """Return whether clusterkit itself defines a class or function."""
    return str(getattr(thing, "__module__", "")).partition(".")[0] == "clusterkit"


def _is_excluded(cls: type) -> bool:
    """Return whether a class is clusterkit's own, an actor, or mapped by SQLAlchemy."""
    marks = ("_clusterkit_handlers", "_sa_class_manager")
    return is_ours(cls) or any(hasattr(cls, mark) for mark in marks)


def is_plain_enum(cls: object) -> bool:
    """Return whether something is an enum of texts or numbers."""
    return isinstance(cls, EnumType) and issubclass(cls, tuple(LEAVES))


def _classes_in(annotations: Iterable[Annotation], unread: list[Any]) -> list[type]:
    # Imported late, to keep `import clusterkit` fast.
    from clusterkit.annotations.fields import fields_of  # noqa: PLC0415
    from clusterkit.annotations.search import walk  # noqa: PLC0415

    def fields(cls: type) -> Any:
        if travels_if_annotated(cls) or converts_if_annotated(cls):
            found.append(cls)  # here, since `walk` catches what an odd class raises
        return None if _is_excluded(cls) else fields_of(cls)

    found: list[type] = []
    list(walk([each[:3] for each in annotations], fields, unread))
    return found
