"""Detects a renamed field in messages, stored or not, and in values that move.

The rule is the same as for a state. If an instance has an unknown field and also lacks
a declared one, it is refused: the default would silently replace the sender's value. A
*retired* field, one that is known to be removed and not renamed, does not count as unknown.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from copy import copy
from functools import lru_cache
from inspect import Parameter
from types import UnionType
from typing import TYPE_CHECKING, Any, Final, Union, get_args, get_origin

from clusterkit.annotations import MISSING
from clusterkit.annotations.evaluation import (
    annotation_of,
    cached_by_owner,
    parameters_of,
)
from clusterkit.annotations.fields import (
    declared_fields,
    field_types,
    is_model,
    is_required_key,
)
from clusterkit.annotations.forms import fits, is_typed_dict, plain_type
from clusterkit.errors import DecodeError
from clusterkit.introspection import signature_of
from clusterkit.values.changes.fingerprint import SIZE
from clusterkit.values.classes.class_codecs import (
    FINGERPRINT,
    OPTIONAL,
    VERSION_TAG,
    StoredContext,
)
from clusterkit.values.classes.field_codec import has_only_extras
from clusterkit.values.classes.registration import field_names
from clusterkit.values.mutable import LEAVES
from clusterkit.values.rows.objects import describe_rename

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from clusterkit.annotations.fields import Field
    from clusterkit.values.classes.class_codecs import Conversion, Reader
    from clusterkit.values.rows.schema import Retired

_types_in: Final = cached_by_owner(field_types)


class RenamedField(DecodeError):
    """Stored arguments wait for another release, as after the rename of a field."""

    code = "renamed_field"


class RenameDetector(StoredContext):
    """Looks for a renamed field in each instance while one stored value is decoded.

    Attributes:
        found: Describes the first renamed field; empty if there is none.
    """

    def __init__(self, retired: Retired) -> None:
        super().__init__()
        self._retired = retired
        self.found = ""

    def build(self, cls: type, how: Conversion, content: Any, reader: Reader) -> Any:
        """Build an instance, and note a rename unless the class's own code handles it."""
        fields = _types_in(cls)
        if not fields or type(content) is not dict:
            return how.build(content, reader)
        if not LEAVES.issuperset(map(type, content.values())):
            stored = _stored_fields(cls, content)
            for name in fields.keys() & stored.keys():
                self.found = self.found or _in_value(
                    stored[name], fields[name], self._retired
                )
        return build_and_compare(cls, how, content, reader, self.note)

    def note(self, cls: type, unknown: list[str], lacking: list[str]) -> None:
        """Set `found`, unless the unknown fields of an instance are retired."""
        self.found = self.found or describe_rename(cls, unknown, lacking, self._retired)

    def refuse(self, what: str = "") -> None:
        """Raise `RenamedField` for a renamed field, or a state of another version."""
        if self.other_version:
            raise RenamedField(self.other_version)
        _refuse(self.found)


def build_and_compare(
    cls: type,
    how: Conversion,
    content: dict[Any, Any],
    reader: Reader,
    note: Callable[[type, list[str], list[str]], None],
) -> Any:
    """Build an instance, and call `note` if it has unknown fields and lacks others.

    `note` gets the class and the names of both. Those that the class's own code handles are
    left out.
    """
    if content.keys() >= field_names(cls):
        return how.build(content, reader)
    fields = declared_fields(cls)
    stored = _stored_fields(cls, content)  # a copy: `decode` may change the content
    unknown = [name for name in stored if name not in fields]
    lacking = [name for name in fields if name not in stored]
    if not (unknown and lacking) or has_only_extras(cls, frozenset(lacking), content):
        return how.build(content, reader)
    try:
        instance = how.build(content, reader)
        if is_model(cls):  # a validator may read old names
            lacking = [n for n in lacking if n not in instance.model_fields_set]
        elif content.keys() >= {*unknown}:  # so none of them has `init=False`
            lacking = [n for n in lacking if hasattr(instance, n)]  # else it is unset
        if how.decode:
            written = how.take(instance)
            unknown = [n for n in unknown if _is_lost(n, stored[n], written)]
            # With other keys than the names of the fields, only a new key shows a gap.
            if unknown and written.keys() - fields and not written.keys() - stored:
                unknown = []
            lacking = unknown and [
                n
                for n in lacking
                if is_default(fields[n], instance, n) and _is_sent(n, instance, how)
            ]
        return instance
    finally:  # also if the constructor misses the field
        note(cls, unknown, lacking)


def build_unless_renamed(
    cls: type, how: Conversion, content: dict[Any, Any], reader: Reader
) -> Any:
    """Build an instance in a message; raise `ValueError` if it has a renamed field."""
    detector = RenameDetector(reader.retired)
    try:
        instance = build_and_compare(cls, how, content, reader, detector.note)
    except Exception:  # a constructor may miss the renamed field
        if how.decode or not detector.found:  # the error has another cause
            raise
    if detector.found:
        remedy = "declare both fields until all senders have the same"
        raise ValueError(f"a value {detector.found.removeprefix('the row ')}; {remedy}")
    return instance


def refuse_renamed_keys(
    function: Callable[..., Any],
    skip: int,
    args: Sequence[Any],
    kwargs: Mapping[str, Any],
    retired: Retired,
) -> None:
    """Raise `RenamedField` if a `TypedDict` in the arguments has a renamed key.

    A `TypedDict` is stored as a plain map, so only the annotations of `function` show it.

    Args:
        function: The handler or task.
        skip: How many of its parameters come before the arguments.
        args: The positional arguments.
        kwargs: The keyword arguments.
        retired: The keys that are known to be removed, by class.
    """
    if LEAVES.issuperset(map(type, [*args, *kwargs.values()])):
        return
    signature = signature_of(function)
    try:
        bound = signature.bind(*[None] * skip, *args, **kwargs)
    except TypeError:  # the call reports that
        return
    for name, value in bound.arguments.items():
        parameter = signature.parameters[name]
        hint = annotation_of(function, name)
        if parameter.kind is Parameter.VAR_POSITIONAL:
            _refuse(_first(_in_value(item, hint, retired) for item in value))
        elif parameter.kind is Parameter.VAR_KEYWORD:
            _refuse(_first(_in_value(item, hint, retired) for item in value.values()))
        else:
            _refuse(_in_value(value, hint, retired))


def _stored_fields(cls: type, content: dict[Any, Any]) -> dict[Any, Any]:
    """Return the entries that were fields of the class that has written them."""
    if not is_model(cls):  # those with `init=False` have a prefix
        return {
            str(name).removeprefix(OPTIONAL): value
            for name, value in content.items()
            if name not in (FINGERPRINT, VERSION_TAG)
        }
    items = [item for item in content.items() if not str(item[0]).startswith(OPTIONAL)]
    count = len(content.get(FINGERPRINT, b"")) // SIZE - 1  # extra values follow them
    extras = [item for item in items[count:] if item[0] in declared_fields(cls)]
    return dict(items[:count] + extras if count > 0 else items)


def is_default(field: Field, instance: Any, name: str) -> bool:
    """Return whether a field of an instance equals its default."""
    if field.factory is None:
        return not field.is_required and bool(getattr(instance, name) == field.default)
    default = field.factory(instance) if field.takes else field.factory()
    return bool(getattr(instance, name) == default)


def _is_sent(name: str, instance: Any, how: Conversion) -> bool:
    """Return False for a field that `encode` ignores, such as a cache."""
    with suppress(Exception):  # `encode` may refuse the stand-in
        if (other := copy(instance)) is not instance:
            object.__setattr__(other, name, MISSING)
            return bool(how.take(other) != how.take(instance))
    return True


def _is_lost(name: str, value: Any, written: Any) -> bool:
    """Return whether `encode` no longer writes an entry, under any name."""
    return type(written) is dict and not (name in written or value in written.values())


def _in_value(value: Any, annotation: Any, retired: Retired) -> str:
    """Describe a renamed key of a `TypedDict` in a value.

    An instance is checked when it is built, but it does not know its type arguments then.
    """
    kind: Any = type(value)
    if not _may_hide_keys(kind):
        return ""
    annotation = plain_type(annotation)
    cls, inner = get_origin(annotation) or annotation, get_args(annotation)
    if cls in (Union, UnionType):
        found = [_in_value(value, each, retired) for each in inner if fits(value, each)]
        return _first(found) if all(found) else ""
    if type(value) is dict and is_typed_dict(cls):
        fields = field_types(annotation)
        unknown = [name for name in value if name not in fields]
        lacking = [n for n in fields if n not in value and is_required_key(cls, n)]
        return describe_rename(cls, unknown, lacking, retired) or _first(
            _in_value(value[n], t, retired) for n, t in fields.items() if n in value
        )
    if type(value) not in (dict, list, tuple):
        hints = field_types(annotation) if cls in type(value).__mro__ else {}
        return _first(
            _in_value(getattr(value, n, None), t, retired) for n, t in hints.items()
        )
    if type(value) is dict:
        is_map = isinstance(cls, type) and issubclass(cls, Mapping)
        value, inner = value.values(), inner[1:] if is_map else ()
    is_row = cls is tuple and ... not in inner
    pairs = zip(value, inner if is_row else inner[:1] * len(value), strict=False)
    return _first(_in_value(item, hint, retired) for item, hint in pairs)


@lru_cache(maxsize=1024)
def _may_hide_keys(cls: type) -> bool:
    return cls in (dict, list, tuple) or bool(parameters_of(cls))


def _first(texts: Iterable[str]) -> str:
    return next(filter(None, texts), "")


def _refuse(found: str) -> None:
    if found:
        raise RenamedField(
            f"{found}; roll back, or declare the old field again while stored values have it"
        )
