"""Finds the *constants* of an entity's class: the objects that it and its modules refer to.

`shared_parts` replaces a constant in a state when the handler has ended. That comes too late
if the same handler has changed the constant. So a simulation fails such a handler. It also
fails one that takes any other outside object, if that has changed since another entity took it.
"""

from __future__ import annotations

import gc
import sys
from collections import Counter, deque
from contextlib import suppress
from functools import lru_cache, partial
from itertools import chain, islice
from sysconfig import get_path
from types import FunctionType, MappingProxyType, ModuleType, SimpleNamespace
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

from clusterkit.actors.handlers import DecoratedMethod
from clusterkit.errors import EncodeError
from clusterkit.values.mutable import instance_fields, is_mutable
from clusterkit.values.rows.schema import shown

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from clusterkit.entities.kind import HostedKind
    from clusterkit.runtime.runtime import Runtime

    Path = str | tuple["Path", str | None, object]
    """A text; or the path of a parent, with a field or else a key. See `text_of`."""

    Places = dict[int, tuple[Path, object]]
    """Where objects are, by `id`. Each is kept, so that no other gets its `id`."""

    Seen = tuple[object, str, list[Any] | None]
    """An object; the first entity that has put it into a state, unless it is a constant; and
    its first contents, or None if that entity has changed them at once."""

MOST_CONSTANTS: Final = 10_000
"""The most references that a real node follows from an entity's class when it looks for
constants, nearest first. One object may use at most a quarter of the remaining budget, so
that a large table does not hide the other objects."""

MOST_CACHED: Final = 1_000
"""The same limit for the search through the caches of `functools`, which is repeated."""

_SCALARS: Final = frozenset((str, int, float, bool, bytes, type(None)))
LIBRARIES: Final = tuple(map(get_path, ("stdlib", "purelib", "platlib")))
_CACHE: Final = type(lru_cache(len))
_seen: Final[WeakKeyDictionary[object, dict[int, Seen]]] = WeakKeyDictionary()
"""For each simulated host: the mutable objects outside of its states, by `id`."""


class KindConstants:
    """The constants of a kind on one host, with what a `partial` gives to each entity.

    Create it before the kind's first entity runs, because later the modules may hold parts of
    states, such as those that a test has collected.

    Attributes:
        places: Where the constants are, by `id`.
        watched_steps: What `durable.turn_watch` has spent on each handler.
    """

    def __init__(self, runtime: Runtime, kind: HostedKind) -> None:
        self._cls, factory = kind.cls, kind.factory
        self._given: list[Any] = []
        while isinstance(factory, partial):
            self._given += *factory.args, *factory.keywords.values()
            factory = factory.func
        self.places: Places = {}
        most = sys.maxsize if runtime.copies else MOST_CONSTANTS
        with suppress(Exception):  # see `_search`
            self.places = constants_of(kind.cls, most)
        if self._given:
            self.places = self.places | self._search(self._given, MOST_CONSTANTS)
        found: list[Any] = [each for _, each in self.places.values()]
        self._caches = [each for each in found if type(each) is _CACHE]
        self.watched_steps: Counter[str | None] = Counter()
        self._added: set[int] = set()
        self._own: dict[str, set[int]] = {}
        self._seen = _seen.setdefault(runtime, {})
        if runtime.copies:
            self.note_taken("", found)

    def add(self, constant: object, parts: Iterable[object]) -> None:
        """Note a constant with all its parts, since the search may have stopped before them."""
        if id(constant) not in self._added:
            self._added.add(id(constant))
            for part in parts:
                self.places.setdefault(id(part), ("a constant", part))

    def cached(self) -> Places:
        """Return what the caches of `functools` among the constants hold now."""
        return self._search(self._caches, MOST_CACHED)

    def search_again(self) -> Places:
        """Return what the class and its modules refer to now, which takes milliseconds."""
        return self._search([self._cls, *self._given], MOST_CONSTANTS)

    def _search(self, roots: list[Any], most: int) -> Places:
        # Another thread may be changing a constant, and that must not fail a handler.
        with suppress(Exception):
            return _reached_from(roots, self._cls, most)
        return {}

    def note_taken(self, entity: str, objects: list[Any]) -> None:
        """In a simulation, remember the first contents of objects outside of the states."""
        for each in objects:
            cls: Any = type(each)
            is_data = not issubclass(cls, type) and _is_data(cls)
            if is_data and id(each) not in self._seen:
                self._seen[id(each)] = each, entity, contents_of(each)

    def note_changed(self, keys: set[int]) -> None:
        """In a simulation, note objects that had changed before `note_taken` got them."""
        for key in filter(self._seen.__contains__, keys):
            part, entity, _ = self._seen[key]
            self._seen[key] = part, entity, None

    def note_own(self, entity: str, state: Any) -> None:
        """In a simulation, note the parts that an entity has before its next handler."""
        self._own[entity] = {id(part) for _, part in mutables(state, "state")}

    def refuse_changed(self, entity: str, state: Any, parts: list[Any]) -> None:
        """In a simulation, fail a handler that has added a changed object to the `parts`.

        Raises:
            EncodeError: A constant has changed, or an object that another entity has had.
        """
        own = self._own.get(entity, ())
        for key in filter(self._seen.__contains__, map(id, parts)):
            part, other, contents = self._seen[key]
            if other != entity and key not in own and contents != contents_of(part):
                paths = (p for p, each in mutables(state, "state") if each is part)
                place = f"{other} has had in its state" if other else "a constant"
                if key in self.places:
                    place = text_of(self.places[key][0])
                raise EncodeError(
                    f"{text_of(next(paths, 'a part of the state'))} is the same "
                    f"{type(part).__name__} as {place}, and it has changed for all who "
                    "use it; assign a copy, such as copy.deepcopy(…)"
                )
        self._own[entity] = {*map(id, parts)}


def _is_data(cls: Any) -> bool:
    """Return whether a class is mutable data. Its metaclass may raise anything."""
    with suppress(Exception):
        return is_mutable(cls)
    return False


def contents_of(value: Any) -> list[Any]:
    """Return what mutable data holds. A part stands there as its `id`, so it gets no holder."""
    items: Iterable[Any]
    if isinstance(value, dict):
        items = chain.from_iterable(dict.items(value))
    elif isinstance(value, set | bytearray):
        return [frozenset(value) if isinstance(value, set) else bytes(value)]
    elif isinstance(value, list | deque):
        items = value
    else:
        items = [getattr(value, name, None) for name in _fields_of(value)]
    return [each if type(each) in _SCALARS else (id(each),) for each in items]


def _fields_of(value: Any) -> tuple[str, ...]:
    extra = getattr(value, "__pydantic_extra__", None) or ()
    return *instance_fields(value.__class__), *extra


def mutables(value: Any, path: Path) -> Iterator[tuple[Path, object]]:
    """Yield the mutable objects in a state, with their paths."""
    cls: Any = type(value)
    if is_mutable(cls):
        yield path, value
    if issubclass(cls, dict | list | tuple | deque):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            if type(item) not in _SCALARS:
                yield from mutables(item, (path, None, key))
    elif instance_fields(cls) or is_mutable(cls):
        for name in _fields_of(value):
            if type(item := getattr(value, name, None)) not in _SCALARS:
                yield from mutables(item, (path, name, None))


def text_of(path: Path) -> str:
    """Return a path as an error shows it."""
    if isinstance(path, str):
        return path
    parent, name, key = path
    return text_of(parent) + (f"[{shown(key)}]" if name is None else f".{name}")


def constants_of(cls: Any, most: int = sys.maxsize) -> Places:
    """Return the objects that an entity's class and its modules refer to, up to `most`."""
    return _constants_of(cls, most)


@lru_cache(maxsize=64)
def _constants_of(cls: Any, most: int) -> Places:
    return _reached_from([cls], cls, most)


def _reached_from(roots: list[Any], cls: Any, most: int) -> Places:
    found: Places = {}
    waiting: deque[tuple[str, Any]] = deque((cls.__name__, root) for root in roots)
    while waiting:
        path, value = waiting.popleft()
        if id(value) not in found and type(value) not in _SCALARS:
            found[id(value)] = path, value
            held = [*islice(_held_by(value, path, cls.__module__), most // 4)]
            most -= len(held)
            waiting += held
    return found


def _held_by(value: Any, path: str, entity_module: str) -> Iterable[tuple[str, Any]]:  # noqa: PLR0911 - one for each kind of object
    """Return what an object refers to. Skip libraries, except the entity's own package."""
    if issubclass(type(value), DecoratedMethod):
        return [(path, value.handler.function)]
    cls: Any = type(value)
    if issubclass(cls, dict | MappingProxyType):
        items = value.items() if cls is MappingProxyType else dict.items(value)
        return ((f"{path}[{shown(key)}]", item) for key, item in items)
    if issubclass(cls, list | tuple | deque):
        return ((f"{path}[{n}]", item) for n, item in enumerate(value))
    if cls is _CACHE:  # an unbounded one has its entries in a dict
        entries = (each for each in gc.get_referents(value) if not callable(each))
        return ((f"the cache of {path}", each) for each in entries)
    module: Any = value
    if cls is not ModuleType:
        owner = value if issubclass(cls, type | FunctionType) else cls
        module = sys.modules.get(owner.__module__)
    name, file = getattr(module, "__name__", ""), getattr(module, "__file__", None)
    package = name.partition(".")[0]
    # The Django app's entity is part of clusterkit. A search of that whole package would keep
    # a class of ormsgpack, which turns `native_validation` off.
    is_ours = package == "clusterkit" and name != entity_module
    is_library = cls is not SimpleNamespace and (not file or file.startswith(LIBRARIES))
    if is_ours or (is_library and package != entity_module.partition(".")[0]):
        return ()
    if cls is FunctionType:
        defaults = *(value.__defaults__ or ()), *(value.__kwdefaults__ or {}).values()
        return [*((f"a default of {path}", each) for each in defaults), (name, module)]
    try:  # `getattr` would run a `__getattr__`, which may raise anything
        names = object.__getattribute__(value, "__dict__")
    except AttributeError:
        names = {}
    held = [(f"{path}.{n}", item) for n, item in names.items() if n != "__builtins__"]
    if issubclass(cls, type):
        return [*held, (name, module), *((b.__name__, b) for b in value.__bases__)]
    return held if names else ((text_of(p), part) for p, part in mutables(value, path))
