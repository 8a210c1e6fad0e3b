"""The classes whose instances can be sent: those that are registered or annotated.

`register.py` gives a class its name. A class that an annotation names gets its own name, if
no other class has that. `annotated_classes.py` finds such classes.

They travel as the extension type `INSTANCE`; `class_codecs.py` takes them apart.
"""

from __future__ import annotations

import sys
from functools import lru_cache, partial
from inspect import unwrap
from typing import TYPE_CHECKING, Any, NamedTuple
from weakref import WeakSet

from clusterkit.errors import ENDS_PROGRAM, ConfigError
from clusterkit.introspection import signature_of
from clusterkit.values.changes.state_versions import declare, versioned
from clusterkit.values.classes.annotated_classes import (
    CONVERTED,
    AnnotatedClasses,
    Annotation,
    classes_in,
    converts_if_annotated,
    is_ours,
    name_if_annotated,
    travels_if_annotated,
)
from clusterkit.values.classes.class_codecs import (
    FINGERPRINT,
    OPTIONAL,
    VERSION_TAG,
    Conversion,
    conversion_of,
)
from clusterkit.values.mutable import LEAVES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from clusterkit.values.changes.state_versions import ReadStates, Versioned
    from clusterkit.values.classes.class_codecs import Reader


class _Registered(NamedTuple):
    name: str
    cls: type[Any]
    conversion: Conversion
    stored_name: str


_registered: dict[str, _Registered] = {}
_names: dict[type, _Registered] = {}
_annotated = AnnotatedClasses()
_nameless: WeakSet[type] = WeakSet()
"""The classes that only `register` could give a name."""

kept_plain: WeakSet[type] = WeakSet()
"""The enums with `plain=True`."""

_annotated_entries: dict[type | str, _Registered] = {}
"""The cache of the annotated classes that travel, by class and name; replaced as `derived` is."""

_versions: dict[type | str, Versioned | None] = {}
"""The cache of `_versioned`, by class and name; replaced as `derived` is."""

_generation = 0
"""How often the caches were replaced."""

derived: dict[type | bytes | None, Any] = {}
"""The cache of compiled codecs: by class, by name, and under None those that others may
contain. A codec depends on other classes, so each registration replaces this map. A thread
that still fills the old one does no harm."""


def checked_conversion(
    cls: Any,
    encode: Callable[[Any], Any] | None = None,
    decode: Callable[[Any], Any] | None = None,
) -> Conversion:
    """Return the conversion for the arguments of `register`, or raise `ConfigError`."""
    if not isinstance(cls, type):
        raise ConfigError(f"{cls!r} is not a dataclass or another class")
    if encode is None and decode is None:
        found = conversion_of(cls)
        if found is None:
            raise ConfigError(
                f"{cls!r} is not a dataclass, an enum or a pydantic model; register it "
                "with encode= and decode="
            )
        return found
    if encode is None or decode is None:
        raise ConfigError(f"{cls!r} needs both encode= and decode=")
    # Imported late: its `decimal` and `uuid` would slow down `import clusterkit`.
    from clusterkit.values.packed.extensions import ENCODERS  # noqa: PLC0415

    if cls in LEAVES or cls in ENCODERS or cls in (list, dict):
        raise ConfigError(f"{cls!r} is sent without encode= and decode=")
    return Conversion(encode, lambda content, _: decode(content), decode=decode)


def register_conversion(
    cls: type[Any], name: str | None, conversion: Conversion, stored_name: str = ""
) -> type[Any]:
    """Register a class without checking it; see `register`."""
    name = name or cls.__name__
    entry = _Registered(name, cls, conversion, stored_name or name)
    holder = _registered.get(name, entry)
    # A reloaded module registers its class again: same module and name, new object.
    if (holder.cls.__module__, holder.cls.__qualname__) == (
        cls.__module__,
        cls.__qualname__,
    ):
        _registered[name] = _names[cls] = entry
        _clear_caches()
        return cls
    if not same_source(holder.cls, cls):
        raise ConfigError(
            f"{name!r} is registered for {_place_of(holder.cls)}; register "
            f"{_place_of(cls)} under another name, on all nodes"
        )
    _names[cls] = holder
    _clear_caches()
    return holder.cls


def register_annotations(function: Any, owner: type | None = None) -> None:
    """Let the classes travel that the annotations of a function name.

    Args:
        function: Any callable. It is not kept, so it may be a new closure each time.
        owner: The class in whose body it is defined, if any.
    """
    for annotation in annotations_in(function, owner):
        register_annotation(annotation)


def annotations_in(function: Any, owner: type | None) -> list[Annotation]:
    """Return the annotations of a function's parameters, and then that of its result."""
    while isinstance(function, partial):
        function = function.func
    try:
        if is_ours(unwrap(function)):
            return []
        signature, function = signature_of(function), unwrap(function)
    except ValueError:  # it is built in
        return []
    names = getattr(function, "__globals__", None)
    values = [*getattr(function, "__type_params__", ())]  # text may name them
    values += [each.annotation for each in signature.parameters.values()]
    values.append(signature.return_annotation)
    if names is None:  # an instance with `__call__`
        return [Annotation.of_class(value, type(function)) for value in values]
    return [Annotation(value, names, owner) for value in values]


def register_annotation(annotation: Annotation) -> None:
    """Let the classes travel that one annotation names."""
    if _annotated.add(annotation):
        _clear_caches()


def adopt_classes(annotations: Iterable[Annotation]) -> list[str]:
    """Let the classes in annotations travel now, except those whose name another class has.

    This is for the value of `dump`. A named tuple needs no name there, since it is stored as
    a plain tuple.

    Returns:
        The text of an error for each class whose name is taken.
    """
    clashes, free = [], []
    for cls in classes_in(annotations):
        if cls in _names or issubclass(cls, (tuple, set, frozenset)):
            continue
        name = name_if_annotated(cls)
        if all(_place_of(other) == _place_of(cls) for other in _holders(name)):
            free.append(cls)
        elif clash := name_clash(name, cls):
            clashes.append(clash)
    for cls in free:  # only now, so that two of them clash, and neither wins
        _annotated.adopt(cls)
    if free:
        _clear_caches()
    return clashes


def register_state(entity: type, read: ReadStates) -> None:
    """Let the state of a class of entities carry its version; see `state_versions.py`."""
    declare(entity, read)
    _clear_caches()


def _clear_caches() -> None:
    global derived, _annotated_entries, _versions, _generation  # noqa: PLW0603
    _generation += 1
    _annotated_entries = {}
    _versions = {}
    derived = {}
    _members_in.cache_clear()
    known_keys.cache_clear()


def _annotated_entry(cls: type) -> _Registered | None:
    """Return the entry of an unregistered class, if an annotation lets it travel."""
    known = _annotated_entries
    entry = known.get(cls)
    if entry is None and travels_if_annotated(cls):
        name = cls.__name__
        if cls in _annotated.named(name) and len(_holders(name)) == 1:
            entry = known[cls] = _Registered(name, cls, checked_conversion(cls), name)
    return entry


def _converted_entry(cls: type) -> _Registered | None:
    """Return the entry of a class that travels by `state_types.py`."""
    # Imported late: it would slow down `import clusterkit`.
    from clusterkit.values.classes import state_types  # noqa: PLC0415

    name = state_types.library_name(cls)
    if name is None:
        name = CONVERTED + cls.__name__
        if not (converts_if_annotated(cls) or travels_if_annotated(cls)):
            _nameless.add(cls)
            return None
        if cls not in _annotated.named(name) or len(_holders(name)) > 1:
            return None
    conversion = state_types.conversion_by_schema(cls)
    return conversion and _Registered(name, cls, conversion, name)


def _converted_named(name: str) -> _Registered | None:
    from clusterkit.values.classes.state_types import library_class  # noqa: PLC0415

    holders = _holders(name)
    cls = holders[0] if len(holders) == 1 else library_class(name)
    return None if cls is None else _converted_entry(cls)


def _entry_named(name: str) -> _Registered | None:
    """Return the entry of the registered or annotated class that has a name."""
    known = _annotated_entries
    entry = _registered.get(name) or known.get(name)
    if entry is None and len(holders := _holders(name)) == 1:
        entry = _annotated_entry(holders[0])
        if entry is not None:
            known[name] = entry
    return entry


def _holders(name: str) -> list[type]:
    """Return the classes that claim a name. Of those that a reload made, the last counts."""
    annotated = {_place_of(c): c for c in _annotated.named(name) if c not in _names}
    entry = _registered.get(name)
    return [*([entry.cls] if entry else []), *annotated.values()]


def name_clash(name: str, cls: type | None = None) -> str | None:
    """Return the error's text if several classes have a name; `cls` counts among them."""
    classes = list(dict.fromkeys([*_holders(name), *([cls] if cls else [])]))
    if len(classes) < 2:
        return None
    remedy = "rename one, or decorate it with @register(name=…)"
    if same_source(*classes[:2]):
        remedy = "their file was loaded twice, so decorate the class with @register"
    return f"{' and '.join(map(_place_of, classes))} have the same name; {remedy}"


def is_registered(cls: type) -> bool:
    """Return whether a class travels because of `register`, and needs no annotation."""
    return cls in _names


def registered_name(cls: type) -> str | None:
    """Return the name that stored values have for a class; None if it has none."""
    entry = _names.get(cls) or _annotated_entry(cls)
    return None if entry is None else entry.stored_name


def sent_fields(cls: type) -> frozenset[str]:
    """Return the names of the fields of a class that travels; none for any other class."""
    names = field_names(cls)
    travels = names and (registered_name(cls) or _converted_entry(cls))
    return names if travels else frozenset()


def registered_class(name: str) -> type | None:
    """Return the class that travels under a name, if any."""
    entry = _entry_named(name)
    return None if entry is None else entry.cls


def names_of(cls: type) -> list[str]:
    """Return the name under which a class is sent, and then those that it is also read under."""
    entry = _names.get(cls)
    others = [name for name, each in _registered.items() if each.cls is cls]
    return list(dict.fromkeys([entry.name if entry else cls.__name__, *others]))


def known_classes() -> dict[str, type]:
    """Return the classes of the application that this process reads, by their names."""
    annotated = {n.removeprefix(CONVERTED): c for n, c in _annotated.newest().items()}
    return annotated | {name: entry.cls for name, entry in [*_registered.items()]}


def class_generation() -> object:
    """Return something that changes when the process gets a further class that travels."""
    return _generation, len(_annotated_entries)


def own_encoding(cls: type) -> list[Any]:
    """Return the functions of the application that convert a class; none for other classes."""
    if (entry := _names.get(cls)) and entry.conversion.decode:
        return [entry.conversion.take, entry.conversion.decode]
    if converts_if_annotated(cls) and not field_names(cls):
        return [getattr(cls, "__get_pydantic_core_schema__", None)]
    return []


def versioned_named(name: str) -> Versioned | None:
    """Return the version tag of the class with a name, if its instances carry a version."""
    known = _versions
    if name not in known and (entry := _entry_named(name) or _converted_named(name)):
        # Cache only the names of classes, since a peer may send any number of other names.
        known[name] = _versioned(entry)
    return known.get(name)


def _versioned(entry: _Registered) -> Versioned | None:
    known = _versions
    if entry.cls not in known:  # an application's `decode` would not expect a tag
        by_fields = entry.conversion.plain_fields or entry.name.startswith(CONVERTED)
        known[entry.cls] = versioned(entry.cls) if by_fields else None
    return known[entry.cls]


def current_registration(cls: type) -> tuple[str, Conversion] | None:
    """Return the name and conversion of a class, if its instances arrive as that class.

    They do not if its module was reloaded, or imported twice.
    """
    entry = _names.get(cls) or _annotated_entry(cls)
    if entry is None or entry.cls is not cls or _entry_named(entry.name) is not entry:
        return None
    return entry.name, entry.conversion


def same_source(one: type, other: type) -> bool:
    """Return whether two modules of one file define a class each.

    A script is the module `__main__`. If its actors import it, it is also a module
    under its own name.
    """
    files = {
        getattr(sys.modules.get(c.__module__), "__file__", None) for c in (one, other)
    }
    return (
        one.__qualname__ == other.__qualname__ and len(files) == 1 and None not in files
    )


def _place_of(cls: type) -> str:
    return f"{cls.__module__}.{cls.__qualname__}"


def instance_parts(
    value: object,
    *,
    is_stored: bool = False,
    with_fingerprint: bool = False,
    with_tag: bool = False,
    registered_only: bool = False,
    converts: bool = True,
) -> list[Any] | None:
    """Return `[name, content]` for an instance of a class that travels, else None.

    Without `converts`, the classes of `state_types.py` do not count.

    Raises:
        ValueError: The instance cannot be taken apart.
    """
    entry = _names.get(type(value))
    if entry is None and not registered_only:
        entry = _annotated_entries.get(type(value))
        if entry is None and (cls := type(value)) not in _nameless:
            entry = _annotated_entry(cls)
            if entry is None and (converted := _converted_entry(cls)) and converts:
                entry = converted
    if entry is None:
        return None
    try:
        conversion = entry.conversion
        content = conversion.take(value)
        if with_fingerprint and conversion.fingerprint is not None:
            fingerprint = conversion.fingerprint()
            content[FINGERPRINT] = fingerprint.long if is_stored else fingerprint.short
        if with_tag and (state := _versioned(entry)):
            content = {VERSION_TAG: state.tag, **content}
    except ENDS_PROGRAM:
        raise
    except BaseException as error:
        # An application's `encode` may raise anything, and a field may have no value.
        text = f"{type(error).__name__}: {error}"
        raise ValueError(
            f"{type(value).__qualname__} cannot be encoded: {text}"
        ) from error
    return [entry.stored_name if is_stored else entry.name, content]


def instance_from_parts(reader: Reader, parts: Any) -> object:
    """Build an instance from the `[name, content]` that `instance_parts` returned.

    Raises:
        ValueError: No class is registered here under that name.
        TypeError: A field without a default is missing.
    """
    name, content = parts
    entry = _registered.get(name) or _entry_named(name) or _converted_named(name)
    if entry is None:
        unknown = f"class {name!r} is not registered on this node"
        raise ValueError(name_clash(name) or unknown)
    cls: type = entry.cls
    context = reader.stored
    if _members_in(cls) and not entry.conversion.decode:
        content = with_members(cls, content, reader)
    if context is not None:
        return context.build(cls, entry.conversion, content, reader)
    if type(content) is dict and not content.keys() >= field_names(cls):
        from clusterkit.values.changes import rename_detector  # noqa: PLC0415 - a cycle

        return rename_detector.build_unless_renamed(
            cls, entry.conversion, content, reader
        )
    return entry.conversion.build(content, reader)


@lru_cache(maxsize=1024)
def known_keys(cls: type) -> frozenset[str] | None:
    """Return the keys that the content of an instance may have, if its class drops all others.

    Return None if the class has no fields, keeps extra values, or has its own `decode`.
    """
    from clusterkit.annotations.fields import extra_of, fields_of  # noqa: PLC0415 - slow

    if (
        own_encoding(cls)
        or (fields := fields_of(cls)) is None
        or extra_of(cls) == "allow"
    ):
        return None
    names = [*fields, *getattr(cls, "__private_attributes__", ())]
    optional = [OPTIONAL + name for name in names]
    return frozenset([*fields, *optional, OPTIONAL, FINGERPRINT, VERSION_TAG])


def has_members(cls: type) -> bool:
    """Return whether a field of a class names an enum that travels as a plain value."""
    return _members_in(cls) is not None


def with_members(cls: type, fields: Any, reader: Reader) -> Any:
    """Return received fields of a class with the members of enums; see `members.py`."""
    restore = _members_in(cls)
    if restore is not None and (context := reader.stored):
        if context.keeps_plain:
            return fields
        if context.runtime_only:
            restore = _members_in(cls, runtime_only=True)
    return fields if restore is None else restore(fields)


def drop_undecodable(parts: Any) -> bool:
    """Take those fields out of `[name, content]` that cannot be decoded, and are of no use here.

    Such a field is one that a later version of the class has added, with a new type.

    Returns:
        Whether the rest can be built. If a field is missing, that may be a rename, so it cannot.
    """
    from clusterkit.annotations.fields import extra_of  # noqa: PLC0415 - slow to import
    from clusterkit.values.validation import holds_undecodable  # noqa: PLC0415 - a cycle

    name, content = parts
    entry = _entry_named(name) or _converted_named(name)
    if entry is None or entry.conversion.decode or type(content) is not dict:
        return False
    cls: type = entry.cls
    names = field_names(cls)
    if not names or not names <= {key.removeprefix(OPTIONAL) for key in content}:
        return False
    unused = content.get(OPTIONAL, ()) if extra_of(cls) else [*content]
    dropped = {
        k for k in unused if k not in names and holds_undecodable(content.get(k))
    }
    for key in dropped:
        del content[key]
    return bool(dropped) and not holds_undecodable(content)


@lru_cache(maxsize=1024)
def field_names(cls: type) -> frozenset[str]:
    """Return the names of the fields of any class."""
    # Imported late: it would slow down `import clusterkit`.
    from clusterkit.annotations.fields import fields_of  # noqa: PLC0415

    return frozenset(fields_of(cls) or ())


@lru_cache(maxsize=1024)
def _members_in(
    cls: type, *, runtime_only: bool = False
) -> Callable[[Any], Any] | None:
    from clusterkit.values.classes.members import of_fields  # noqa: PLC0415 - slow to import

    return of_fields(cls, runtime_only=runtime_only)
