"""What the conversions of dataclasses and pydantic models share: both go field by field.

An instance arrives with the values that its fields had. Its constructor runs all the
same: it sets what is not a field, and checks what another version of the class has made.
Fields that it has changed are set back afterwards.

A constructor may refuse an instance that is valid: defaults and assignments are not
validated, a `Json` field holds what was parsed, a `FutureDatetime` passes. Such an
instance is built without the constructor, if `FieldCodec._is_trusted` allows that.
"""

from __future__ import annotations

import dataclasses
from abc import ABC, abstractmethod
from contextlib import suppress
from enum import Enum
from functools import cached_property, lru_cache, partial
from keyword import iskeyword
from typing import TYPE_CHECKING, Any, Final

from clusterkit.annotations import MISSING
from clusterkit.annotations.fields import Field, extra_of, fields_of
from clusterkit.annotations.forms import CONTAINERS, fits
from clusterkit.values.changes.fingerprint import Fingerprint
from clusterkit.values.classes.class_codecs import (
    FINGERPRINT,
    OPTIONAL,
    Conversion,
)
from clusterkit.values.mutable import LEAVES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from clusterkit.values.classes.class_codecs import Reader

_NUMBERS: Final = frozenset({bool, int, float})
_CONTAINERS: Final = (list, tuple, set, frozenset, dict)
_HOOKS: Final = ("__init__", "__post_init__", "model_post_init", "__setattr__")

_MANY: Final = 8
"""From this many items on, one set operation on their types is faster than a loop."""


def make_default(field: Field) -> Any:
    """Return the default of a field, as a value that no other instance has."""
    return copy_containers(field.default) if field.factory is None else field.factory()


def _allows(field: Field, value: Any, *, is_stored: bool) -> bool:
    """Return whether a value has the declared type, or that of the default."""
    # In a message, a `str` must not pass for its subclass. A stored value has to load.
    hint = field.annotation
    if fits(value, hint) if is_stored else fits(value, hint, CONTAINERS):
        return True
    with suppress(Exception):  # a factory may need the other fields
        default = make_default(field)
        if isinstance(default, _CONTAINERS):
            return are_equal(value, default)
        return type(value) is type(default)
    return False


def getter_of(names: Iterable[str]) -> Callable[[Any], dict[str, Any]]:
    """Return a function that returns these attributes of an instance, by name.

    It is made for them, because a loop over the names takes three times as long.
    """
    items = [
        f"{name!r}: instance.{name}"
        if name.isascii() and name.isidentifier() and not iskeyword(name)
        else f"{name!r}: getattr(instance, {name!r})"
        for name in map(str, names)
    ]
    source = f"lambda instance: {{{', '.join(items)}}}"
    getter: Callable[[Any], dict[str, Any]] = eval(source, {})  # noqa: S307 - as dataclasses do
    return getter


class FieldCodec(ABC):
    """What the conversions of dataclasses and models share."""

    def __init__(self, cls: Any) -> None:
        self._cls = cls

    def conversion(self) -> Conversion:
        """Return the functions that `register` keeps."""
        return Conversion(
            self._take, self._build, lambda: self._fingerprint, self._fields_if_plain
        )

    @abstractmethod
    def _fields_if_plain(self) -> dict[str, Field] | None: ...

    @abstractmethod
    def _take(self, instance: Any) -> dict[str, Any]: ...

    @abstractmethod
    def _build(self, content: Any, reader: Reader) -> Any: ...

    @abstractmethod
    def _declared(self) -> dict[str, Field]:
        """Return the fields that the constructor takes."""

    @abstractmethod
    def _construct(self, values: dict[str, Any]) -> Any: ...

    @abstractmethod
    def _assemble(self, values: dict[str, Any]) -> Any:
        """Return an instance with these values, which nothing has checked."""

    def _construct_leniently(self, values: dict[str, Any]) -> Any:
        """Return an instance with equal values that has passed its checks, or None.

        The instance gets copies of the containers in `values`.
        """
        return None

    @cached_property
    def _fields(self) -> dict[str, Field]:
        # Not at `register`: an annotation may name a class that is defined later.
        return self._declared()

    @cached_property
    def _fingerprint(self) -> Fingerprint:
        return _fingerprint_of(self._cls, self._fields, validators_of(self._cls))

    def _instance(self, sent: dict[str, Any], content: Any, reader: Reader) -> Any:
        """Return an instance whose fields have the values that were `sent`."""
        ours = self._fingerprint
        is_same = ours.matches(content.get(FINGERPRINT))
        before = copy_containers(sent)
        inner: dict[int, Callable[[], None]] = {}
        if is_same and ours.has_code:
            _add_restorers(sent.values(), inner)
        try:
            instance = self._construct(sent)
        except Exception as error:  # noqa: BLE001 - a validator may raise anything
            instance = self._build_refused(error, before, content, reader)
        else:
            _restore(instance, sent, before, exactly=is_same)
        for restore in inner.values():
            restore()
        return instance

    def _build_refused(
        self, error: Exception, values: dict[str, Any], content: Any, reader: Reader
    ) -> Any:
        """Return an instance with values that the constructor has refused, or raise."""
        is_same = self._fingerprint.matches(content.get(FINGERPRINT))
        sent = copy_containers(values)
        instance = self._construct_leniently(values)
        if instance is None:
            if not self._is_trusted(values, content, reader, is_same=is_same):
                raise error
            instance = self._assemble(sent)
            if not is_same and reader.stored is not None:
                reader.stored.unchecked[self._cls.__name__] = type(error).__name__
        elif not is_same:
            return instance  # its values are equal, and of this version's types
        _restore(instance, sent, values, exactly=is_same)
        return instance

    def _is_trusted(
        self, values: dict[str, Any], content: Any, reader: Reader, *, is_same: bool
    ) -> bool:
        """Return whether to build an instance that the constructor has refused."""
        is_stored = reader.stored is not None
        if is_same and (is_stored or self._fingerprint.has_code):
            return True  # the class's own code may have made a value of any type
        if not (is_same or is_stored):
            return False
        fields = self._fields
        lacking = [field for name, field in fields.items() if name not in values]
        unknown = [k for k in content if k not in fields and not k.startswith(OPTIONAL)]
        if any(field.is_required for field in lacking):
            return False
        if unknown and (lacking or extra_of(self._cls) == "forbid"):  # perhaps renamed
            return False
        unchanged = self._fingerprint.same_fields(content.get(FINGERPRINT, b""))
        return all(
            name in unchanged
            or name not in values
            or _allows(field, values[name], is_stored=is_stored)
            for name, field in fields.items()
        )


def _fingerprint_of(
    cls: type, fields: dict[str, Field], validators: list[tuple[Any, Any]]
) -> Fingerprint:
    checks: list[Any] = [field.constraints for field in fields.values()]
    checks += [*own_methods(cls), getattr(cls, "model_config", None), *validators]
    return Fingerprint({n: field.annotation for n, field in fields.items()}, checks)


def has_only_extras(cls: type, lacking: frozenset[str], content: Any) -> bool:
    """Return whether the unknown entries of a model are surely its extra values.

    A message does not say which entries were fields. But its fingerprint shows whether the
    sender's class is this one without the `lacking` fields.
    """
    is_open = extra_of(cls) == "allow"
    return is_open and _fingerprint_without(cls, lacking).matches(
        content.get(FINGERPRINT)
    )


@lru_cache(maxsize=256)
def _fingerprint_without(cls: type, names: frozenset[str]) -> Fingerprint:
    fields = {n: field for n, field in (fields_of(cls) or {}).items() if n not in names}
    validators = [
        (function, info)
        for function, info in validators_of(cls)
        if not names.issuperset(getattr(info, "fields", "*"))
    ]
    return _fingerprint_of(cls, fields, validators)


def validators_of(cls: type) -> list[tuple[Any, Any]]:
    """Return the validators of a class of pydantic, each with its options."""
    decorators = getattr(cls, "__pydantic_decorators__", None)
    kinds = ("validators", "field_validators", "root_validators", "model_validators")
    found = (d for kind in kinds for d in getattr(decorators, kind, {}).values())
    return [(one.func, one.info) for one in found]


def own_methods(cls: type) -> list[Any]:
    """Return the methods of the application that run when an instance is made."""
    methods: list[Any] = [vars(base).get(n) for base in cls.__mro__ for n in _HOOKS]
    return [
        method
        for method in methods
        if hasattr(method, "__code__")
        and not str(method.__module__).startswith("pydantic.")
        and "__create_fn__" not in method.__code__.co_qualname  # from `dataclass`
    ]


def optional_value(content: Mapping[str, Any], name: str, reader: Reader) -> Any:
    """Return the `OptionalValue` that has arrived for a name, or `MISSING`."""
    data = content.get(OPTIONAL + name)
    return reader.decode_optional(data) if type(data) is bytes else MISSING


def _add_restorers(values: Iterable[Any], found: dict[int, Callable[[], None]]) -> None:
    """For each instance inside `values`, add a function that restores its fields."""
    for value in values:
        kind: type = type(value)
        if kind in LEAVES:
            continue
        if kind in _CONTAINERS:
            items = value.values() if kind is dict else value
            if not LEAVES.issuperset(map(type, items)):
                _add_restorers(items, found)
            continue
        arguments, others = _field_names(kind)
        if (arguments or others) and id(value) not in found:
            given = {name: getattr(value, name, MISSING) for name in arguments}
            found[id(value)] = partial(
                _restore, value, given, copy_containers(given), exactly=True
            )
            _add_restorers(given.values(), found)
        if others:
            # Only those that have arrived: the outer constructor may set another one, such
            # as a reference to the parent.
            had = {
                name: getattr(value, name) for name in others if hasattr(value, name)
            }
            found[id(had)] = partial(_restore, value, had, had, exactly=False)


@lru_cache(maxsize=1024)
def _field_names(cls: type) -> tuple[list[str], list[str]]:
    """Return the fields that the constructor of any class takes, and the others."""
    if not dataclasses.is_dataclass(cls):
        return list(getattr(cls, "__pydantic_fields__", ())), []
    fields = dataclasses.fields(cls)
    return [f.name for f in fields if f.init], [f.name for f in fields if not f.init]


def _restore(
    instance: Any, sent: Mapping[str, Any], before: Mapping[str, Any], *, exactly: bool
) -> None:
    """Set the fields back that the constructor has changed.

    Args:
        instance: The new instance.
        sent: The values that the constructor was given.
        before: Equal values that it could not change.
        exactly: If false, a field that it has converted to another type stays converted:
            so a later version of a class reads the form of an earlier one.
    """
    cls: type = type(instance)
    for name, value in sent.items():
        got = getattr(instance, name, MISSING)
        was = before[name]
        if got is value and (was is value or are_equal(got, was)):
            continue
        kinds = {type(got), type(was)}
        if _became_subclass(got, was) and are_equal(got, was):
            continue
        if exactly or got is MISSING or len(kinds) == 1 or kinds <= _NUMBERS:
            extra = getattr(instance, "__pydantic_extra__", None)
            if extra and name in extra:
                extra[name] = was
            elif any(name in names for names in _field_names(cls)):
                object.__setattr__(instance, name, was)


def _became_subclass(got: Any, was: Any) -> bool:
    """Return whether validation has turned a plain value into a subclass, as a `StrEnum`."""
    kind = type(was)
    if type(got) is not kind:
        return isinstance(got, kind) and type(got) is not bool
    if kind is dict:
        return any(map(_became_subclass, got.values(), was.values()))
    if kind is set or kind is frozenset:
        return any(isinstance(item, Enum) for item in got)
    if kind is not list and kind is not tuple:
        return False
    if len(got) >= _MANY and LEAVES.issuperset(map(type, got)):
        return False
    return any(map(_became_subclass, got, was))


def are_equal(one: Any, other: Any) -> bool:
    """Return whether two values are equal; False if comparing them raises."""
    try:
        return one is other or bool(one == other)
    except Exception:  # noqa: BLE001 - as the arrays of numpy do
        return False


def copy_containers(value: Any) -> Any:
    """Copy lists, maps and sets, also inside each other; return all else as it is."""
    kind = type(value)
    if kind is list or kind is tuple:
        if len(value) >= _MANY and LEAVES.issuperset(map(type, value)):
            return value[:]
        return kind(
            [item if type(item) in LEAVES else copy_containers(item) for item in value]
        )
    if kind is dict:
        return {
            k: v if type(v) in LEAVES else copy_containers(v) for k, v in value.items()
        }
    return value.copy() if kind is set else value
