"""The schemas of numbers, text, bytes, enums and other values without parts."""

from __future__ import annotations

import json
import math
from base64 import b64decode, b64encode
from contextvars import ContextVar
from decimal import Decimal
from enum import Enum, Flag
from functools import lru_cache
from json.encoder import encode_basestring as quoted
from types import NoneType
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from clusterkit.errors.refused_input import past_limit
from clusterkit.values.classes.subclasses import as_base
from clusterkit.values.rows import times
from clusterkit.values.rows.schema import (
    Mismatch,
    Schema,
    Unsupported,
    WithParts,
    shown,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable

    from clusterkit.values.rows.schema import ReadContext, Unknown

MAX_DIGITS: Final = 4_000
"""Digits of an integer. Python's `json` reads 4,300, and PostgreSQL more."""

_ABOVE: Final = 10**MAX_DIGITS
_BELOW: Final = -_ABOVE
_NOT_FINITE: Final = ("NaN", "Infinity", "-Infinity")
_SCALARS: Final = (NoneType, bool, int, float, str)

wrote_member: Final = ContextVar("wrote_member", default=False)
"""Set when a member of an enum is written where its base type is declared, such as `str`."""

wrote_other_text: Final = ContextVar("wrote_other_text", default=False)
"""Set if that member also prints otherwise than its value, as one of a `(str, Enum)` does."""


def _note_member(member: Enum) -> None:
    wrote_member.set(True)
    if str(member) != str(member.value):
        wrote_other_text.set(True)


def _exact(schema: Schema, value: Any) -> Any:
    """Return a value as one of the types of a schema, or raise `Mismatch`."""
    plain = as_base(value)
    if type(plain) not in schema.types:
        raise schema.mismatch(value)
    if isinstance(value, Enum):
        _note_member(value)
    return plain


class _Native(Schema):
    """A type that JSON has, too."""

    def __init__(self, cls: type) -> None:
        self.name = cls.__name__
        self.types = self.json_types = (cls,)
        self.as_is = (cls,)

    def read(self, plain: Any, context: ReadContext) -> Any:
        return plain if type(plain) in self.types else _exact(self, plain)


class _Str(_Native):
    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        return quoted(value if type(value) is str else _exact(self, value))


class _Bool(_Native):
    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        if type(value) is not bool:
            raise self.mismatch(value)
        return "true" if value else "false"


class _Int(_Native):
    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        if type(value) is not int:
            value = _exact(self, value)
        if not _BELOW < value < _ABOVE:
            raise past_limit(
                Mismatch(f"the integer has more than {MAX_DIGITS:,} digits")
            )
        return f"{value}"


class Float(Schema):
    """A `float`. An `int` may stand for it and stays one; NaN and infinity are text.

    Args:
        taken: The JSON types that other members of the same union use.
    """

    def __init__(self, taken: Container[type] = ()) -> None:
        self.name = "float"
        self.as_is = (float,)
        self.json_types = (float, *(kind for kind in (int, str) if kind not in taken))
        self.types = (float, int) if int in self.json_types else (float,)

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        if type(value) is not float:
            return INT.write(_exact(self, value), levels, unknown)
        if math.isfinite(value):
            return repr(value)
        if str not in self.json_types:
            raise Mismatch(f"{value} would load as text here; declare only float")
        return f'"{json.dumps(value)}"'

    def read(self, plain: Any, context: ReadContext) -> Any:
        if type(plain) in self.types:
            return plain
        if str in self.json_types and plain in _NOT_FINITE:
            return float(plain)
        return _exact(self, plain)


class Text(Schema):
    """A type that is written as text.

    Args:
        cls: The type.
        to_text: Returns the text of a value, or raises `Mismatch`.
        of_text: Returns the value of a text, or raises `ValueError` or the like.
        example: Shows in an error which text is read.
    """

    def __init__(
        self,
        cls: type,
        to_text: Callable[[Any], str],
        of_text: Callable[[str], Any],
        example: str = "",
    ) -> None:
        self.name = cls.__name__
        self.types = (cls,)
        self.json_types = (str,)
        self._cls = cls
        self._to_text = to_text
        self._of_text = of_text
        self._advice = example and f"; write it as {example}"

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        if type(value) is not self._cls:
            value = _exact(self, value)
        return quoted(self._to_text(value))

    def read(self, plain: Any, context: ReadContext) -> Any:
        if type(plain) is not str:
            plain = as_base(plain)
            if type(plain) is self._cls:
                return plain
            if type(plain) is not str:
                raise Mismatch(self.mismatch(plain).args[0] + self._advice)
        try:
            return self._of_text(plain)
        except (ValueError, ArithmeticError):
            raise Mismatch(f"{shown(plain)} is no {self.name}{self._advice}") from None


class _Bytearray(Text):
    """The only mutable type among those that are written as text."""

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        text = super().write(value, levels, unknown)
        if type(unknown) is WithParts:
            unknown.parts.append(value)
        return text


class _Decimal(Text):
    """An `int` may stand for a `Decimal`, as `sum([])` does."""

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        is_int = type(as_base(value)) is int
        return super().write(Decimal(value) if is_int else value, levels, unknown)

    def read(self, plain: Any, context: ReadContext) -> Any:
        return Decimal(plain) if type(plain) is int else super().read(plain, context)


class Constants(Schema):
    """None, a `Literal` or an enum: a few values, each with its plain data.

    Attributes:
        pairs: The values, each with its plain data.
    """

    def __init__(self, name: str, pairs: Iterable[tuple[Any, Any]]) -> None:
        self.name = name
        self.pairs = list(pairs)
        self.types = tuple({type(value): 0 for value, _ in self.pairs})
        self.json_types = tuple({type(plain): 0 for _, plain in self.pairs})
        # With the type, because 1, 1.0 and True are equal.
        self._texts = {
            (type(value), value): json.dumps(plain, ensure_ascii=False)
            for value, plain in self.pairs
        }
        self._values = {(type(value), value): value for value, _ in self.pairs}
        self._values |= {(type(plain), plain): value for value, plain in self.pairs}
        self.as_is = (NoneType,) if self.pairs == [(None, None)] else ()
        for value, plain in self.pairs:
            if (other := self._values[type(plain), plain]) != value:
                raise Unsupported(f"{value!r} and {other!r} look alike in JSON")

    def has(self, plain: Any) -> bool:
        """Return whether `read` takes this."""
        kind = type(plain)
        return (kind in self.json_types or kind in self.types) and (
            kind,
            plain,
        ) in self._values

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        try:
            return self._texts[type(value), value]
        except (KeyError, TypeError):
            if (plain := as_base(value)) is value:
                raise self.mismatch(value) from None
        if isinstance(value, Enum):
            _note_member(value)
        return self.write(plain, levels, unknown)

    def read(self, plain: Any, context: ReadContext) -> Any:
        try:
            return self._values[type(plain), plain]
        except (KeyError, TypeError):
            raise self.mismatch(plain) from None

    def mismatch(self, value: Any) -> Mismatch:
        if type(value) in self.types or type(value) in self.json_types:
            text = f"{shown(value)} where {self.name} is declared"
            if isinstance(self._values.get((type(value), value)), Enum):
                text += "; use the member; if it came in a message, annotate its enum"
            return Mismatch(text)
        return super().mismatch(value)


class _Flags(Schema):
    def __init__(self, cls: type[Flag]) -> None:
        self.name = cls.__name__
        self.types = (cls,)
        self.json_types = (int,)
        self._cls = cls

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        if type(value) is not self._cls:
            raise self.mismatch(value)
        return INT.write(value.value, levels, unknown)

    def read(self, plain: Any, context: ReadContext) -> Any:
        if type(plain) not in (int, self._cls):
            raise self.mismatch(plain)
        try:
            return self._cls(plain)
        except ValueError:
            raise Mismatch(f"{shown(plain)} is no {self.name}") from None


STR: Final = _Str(str)
BOOL: Final = _Bool(bool)
INT: Final = _Int(int)
FLOAT: Final = Float()
DECIMAL: Final = _Decimal(Decimal, str, Decimal)
NONE: Final = Constants("None", [(None, None)])


def _base64(data: bytes) -> str:
    return b64encode(data).decode()


LEAVES: Final[dict[type, Schema]] = {
    schema.types[0]: schema
    for schema in (
        *(STR, BOOL, INT, FLOAT, DECIMAL, NONE),
        Text(bytes, _base64, lambda text: b64decode(text, validate=True)),
        _Bytearray(
            bytearray, _base64, lambda t: bytearray(b64decode(t, validate=True))
        ),
        Text(UUID, str, UUID),
        Text(complex, str, complex),
        *(Text(*row) for row in times.TEXTS),
    )
}


def leaf_of(cls: type, *, enum_values: bool) -> Schema | None:
    """Return the schema of a class without parts; None for other classes.

    Args:
        cls: The class.
        enum_values: Whether a field holds the value of a member in its place, as in a
            pydantic model with `use_enum_values`.
    """
    if cls in LEAVES:
        return LEAVES[cls]
    if issubclass(cls, Flag):
        return INT if enum_values else _Flags(cls)
    if issubclass(cls, Enum):
        return constants(cls.__name__, cls, enum_values=enum_values)
    # By name, so that these modules need no import.
    module = cls.__module__.partition(".")[0]
    if module == "pathlib":
        return Text(type(cls()), str, cls)  # a `Path` is a `PosixPath`
    if module in ("fractions", "ipaddress"):
        return Text(cls, str, cls)
    return None


def constants(name: str, values: Iterable[Any], *, enum_values: bool) -> Constants:
    """Return the schema for the members of an enum, or the values of a `Literal`."""
    pairs = [(value, plain_constant(value)) for value in values]
    if enum_values:
        # pydantic leaves a default as it is. The last pair decides what is read.
        pairs = [pair for pair in pairs if pair[0] == pair[1]] + [
            (value.value, plain) for value, plain in pairs if isinstance(value, Enum)
        ]
    return Constants(name, pairs)


def plain_constant(value: Any) -> Any:
    """Return what a row has for a member of an enum, or a value of a `Literal`."""
    if isinstance(value, Enum):
        return value.value if _has_scalar_values(type(value)) else value.name
    if not _is_scalar(value):
        raise Unsupported(f"JSON has no constant {shown(value)}; use text or a number")
    return value


@lru_cache(maxsize=1024)
def _has_scalar_values(cls: type[Enum]) -> bool:
    return all(_is_scalar(member.value) for member in cls)


def _is_scalar(value: Any) -> bool:
    return math.isfinite(value) if type(value) is float else type(value) in _SCALARS
