"""Restores the members of enums that travel as plain values, such as those of a `StrEnum`.

The receiver does that from its own annotations. So messages and stored values keep their form,
and a receiver that annotates `str` needs no class. What is not certain to be a member stays as
it is. Nothing raises, and a container is copied only if an item changes.

Each `of_…` returns a function for that, or None if the annotation names no such enum.
For `runtime_only`, see the package `annotations`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import Enum, Flag
from functools import lru_cache, reduce
from operator import or_
from types import GenericAlias, NoneType
from typing import TYPE_CHECKING, Any, Literal, get_args, get_origin

from clusterkit.annotations.evaluation import annotation_of
from clusterkit.annotations.fields import (
    config_of,
    declared_fields,
    field_types,
    keys_of,
)
from clusterkit.annotations.forms import (
    inherited,
    is_typed_dict,
    items_of,
    key_of,
    meant_type,
    members_of,
    plain_type,
    unpacked,
)
from clusterkit.introspection import signature_of
from clusterkit.values.classes.annotated_classes import is_plain_enum
from clusterkit.values.classes.member_walk import (
    mapped,
    of_instance,
    of_items,
    of_union,
    once_per_part,
)
from clusterkit.values.classes.registration import is_registered, kept_plain
from clusterkit.values.classes.subclasses import plain_member

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Sequence

    from clusterkit.values.classes.member_walk import Restore

    RestoreArguments = Callable[[Sequence[Any], Any], tuple[Sequence[Any], Any]]


def of_result(
    function: Any, place: int | None = None, name: str = "", cls: type | None = None
) -> Restore | None:
    """For the result of a function; with `place`, for that argument of its generator's type.

    If the class `cls` has the function as `name`, its arguments fill the type variables.
    """
    hint = inherited(annotation_of(function, "return"), name, cls)
    if place is not None:
        hint = (*get_args(meant_type(hint)), Any, Any, Any)[place]
    return _Restorers().of(hint)


@lru_cache(maxsize=1024)
def of_stored_result(function: Any, name: str, cls: type) -> Restore | None:
    """For a result that was stored by the method's own annotation, which may have type variables."""
    hint = annotation_of(function, "return")
    is_generic = inherited(hint, name, cls) != hint
    return of_result(function, None, name, cls) if is_generic else None


@lru_cache(maxsize=1024)
def of_arguments(
    function: Any,
    leading: int,
    name: str = "",
    cls: type | None = None,
    *,
    keeps_texts: bool = False,
    runtime_only: bool = False,
) -> RestoreArguments | None:
    """For the arguments of a function, which begin after some `leading` parameters.

    For `name` and `cls`, see `of_result`. With `keeps_texts`, an argument stays plain if one of
    its enums `prints_otherwise`.
    """
    restorers = _Restorers(runtime_only=runtime_only)

    def of(hint: Any) -> Restore | None:
        if keeps_texts and any(map(prints_otherwise, enums_in(hint))):
            return None
        return restorers.of(hint)

    placed: list[Restore | None] = []
    by_name: dict[str, Restore | None] = {}
    of_rest = of_others = None
    for each in signature_of(function).parameters.values():
        hint = annotation_of(function, each.name, runtime_only=runtime_only)
        hint = hint if runtime_only else inherited(hint, name, cls)
        inner = None if runtime_only else unpacked(meant_type(hint))
        if each.kind is each.VAR_POSITIONAL:
            of_rest = of(inner or GenericAlias(tuple, (hint, ...)))
        elif each.kind is each.VAR_KEYWORD:
            of_others = of(hint) if inner is None else None
            by_name = {key: of(one) for key, one in keys_of(inner).items()} | by_name
        else:
            by_name[each.name] = of(hint)
            placed += [] if each.kind is each.KEYWORD_ONLY else [by_name[each.name]]
    if not (of_rest or of_others or any(by_name.values())):
        return None
    del placed[:leading]
    count = len(placed)

    def restore(args: Sequence[Any], kwargs: Any) -> tuple[Sequence[Any], Any]:
        given = [r(v) if r else v for r, v in zip(placed, args, strict=False)]
        if rest := args[count:]:
            given += of_rest(tuple(rest)) if of_rest else rest
        return given, kwargs and mapped(kwargs, None, by_name, of_others)

    return restore


def for_method(method: Any, value: Any, cls: type | None = None) -> Any:
    """Return the only argument of an unbound method of `cls`, such as `load`, with its members."""
    restore = of_arguments(method, 1, getattr(method, "__name__", ""), cls)
    return restore([value], {})[0][0] if restore else value


def of_fields(annotation: Any, *, runtime_only: bool = False) -> Restore | None:
    """For a dict that has the fields of a class, which may have type arguments."""
    return _Restorers(runtime_only=runtime_only).of_fields(annotation)


def enums_in(annotation: Any) -> set[type]:
    """Return the enums whose members a receiver makes in a value, also in its instances."""
    search = _EnumSearch()
    search.of(annotation)
    return search.enums


def prints_otherwise(cls: Any) -> bool:
    """Return whether receivers get members of a class that do not print as their values."""
    members = cls if _is_restored(cls) else ()
    return any({str(m), format(m)} != {str(plain_member(m))} for m in members)


def _is_restored(cls: type) -> bool:
    return is_plain_enum(cls) and not (is_registered(cls) or cls in kept_plain)


class _Restorers:
    """Makes the `Restore` of each type in an annotation, once for all places that name it."""

    def __init__(self, *, runtime_only: bool = False) -> None:
        self._runtime_only = runtime_only
        self._made: dict[Hashable, Restore | None] = {}
        self._open: set[Hashable] = set()

    def of(self, annotation: Any) -> Restore | None:
        with suppress(Exception):  # an annotation is any object
            read = plain_type if self._runtime_only else meant_type
            options = [m for m in members_of(annotation, read) if m is not NoneType]
            found = [*map(self._of_option, options)]
            if len(found) == 1:
                return found[0]
            if any(found):
                key = "union", *map(key_of, options)
                return self._made.setdefault(key, of_union(options, found))
        return None

    def of_fields(self, annotation: Any) -> Restore | None:
        if config_of(get_origin(annotation) or annotation).get("use_enum_values"):
            return None
        types = field_types(annotation, runtime_only=self._runtime_only)
        found = {name: self.of(hint) for name, hint in types.items()}
        return (lambda v: mapped(v, None, found)) if any(found.values()) else None

    def _of_option(self, option: Any) -> Restore | None:
        key = key_of(option)
        if key in self._open and key not in self._made:
            self._made[key] = self._of_itself(option)
        elif key not in self._made:
            self._open.add(key)
            try:
                found = self._of_one(option)
            finally:
                self._open.remove(key)
            self._made["inside", key] = found
            self._made[key] = self._made.get(key) or found
        return self._made[key]

    def _of_itself(self, option: Any) -> Restore | None:
        """For a type that contains itself, while its own `Restore` is still being made."""
        if _Probe(runtime_only=self._runtime_only).of(option) is None:
            return None
        made, key = self._made, ("inside", key_of(option))
        return once_per_part(lambda v: r(v) if (r := made.get(key)) else v)

    def _of_one(self, annotation: Any) -> Restore | None:
        cls, arguments = get_origin(annotation) or annotation, get_args(annotation)
        if cls is Literal:
            return _of_members(arguments)
        if issubclass(type(cls), type(Enum)):
            return _of_flags(cls) if issubclass(cls, Flag) else _of_members([*cls])
        if is_typed_dict(cls):
            return self.of_fields(annotation)
        if cls is tuple:
            return self._of_tuple(arguments)
        # A class restores its own fields when it is built, but does not know its type arguments.
        inside = [*map(self.of, arguments)]
        if any(inside) and declared_fields(cls):
            return (fields := self.of_fields(annotation)) and of_instance(cls, fields)
        return _of_container(cls, inside) if any(inside) else None

    def _of_tuple(self, arguments: tuple[Any, ...]) -> Restore | None:
        parts = items_of(arguments)
        if self._runtime_only and any(map(unpacked, arguments)):
            parts = [*arguments], [], []
        first, many, last = ([*map(self.of, part)] for part in parts)
        return of_items(first, many, last) if any(first + many + last) else None


class _Probe(_Restorers):
    """Only tells whether a type has an enum. For that, it need not enter a type twice."""

    def _of_itself(self, option: Any) -> None:
        return None


class _EnumSearch(_Probe):
    """Collects the `enums` of a type."""

    def __init__(self) -> None:
        super().__init__()
        self.enums: set[type] = set()

    def _of_one(self, annotation: Any) -> Restore | None:
        cls, arguments = get_origin(annotation) or annotation, get_args(annotation)
        named = map(type, arguments) if cls is Literal else [cls]
        self.enums.update(filter(_is_restored, named))
        if isinstance(cls, type) and declared_fields(cls):
            self.of_fields(annotation)
        return super()._of_one(annotation)


def _of_container(cls: type, inside: list[Restore | None]) -> Restore | None:
    is_standard = cls.__module__.partition(".")[0] in ("builtins", "collections")
    if not (is_standard and issubclass(cls, Iterable)):
        return None
    if issubclass(cls, Mapping):
        of_key, of_item, *_ = *inside, None
        return lambda value: mapped(value, of_key, {}, of_item)
    return of_items([], inside[:1], [])


def _of_members(members: Sequence[Any]) -> Restore | None:
    # Not `cls(value)`: `_missing_` may raise, or replace what a later release has added.
    table = {plain_member(m): m for m in members if _is_restored(type(m))}
    types = frozenset(map(type, table))
    return (lambda v: table.get(v, v) if type(v) in types else v) if table else None


def _of_flags(cls: Any) -> Restore | None:
    if not _is_restored(cls):
        return None
    bits = reduce(or_, map(int, cls.__members__.values()), 0)
    return lambda v: cls(v) if type(v) is int and v | bits == bits else v
