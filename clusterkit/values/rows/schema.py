"""`Schema`: writes the values of one annotation as JSON, and reads them again.

A schema checks the exact type of each value while it writes the text. So what it has
written is read back equal. It reads *plain data*: what `json.loads` returns. Because
`dump` and `migrate` may return more than that, it also takes values of its own type.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextlib import contextmanager
from contextvars import ContextVar
from traceback import walk_tb
from types import NoneType
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self, TypeAlias

from clusterkit.errors.refused_input import past_limit
from clusterkit.values.validation import DEEPER

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

JSON_TYPES: Final = (NoneType, bool, int, float, str, list, dict)
"""The types of plain data."""

MAX_SEGMENTS: Final = 12
"""The most segments of a path that an error shows."""

MAX_TEXT: Final = 60
"""The most characters of a key or a value that an error shows."""

_hides_values = ContextVar("hides_values", default=False)


class Unsupported(Exception):
    """An annotation has no schema.

    Attributes:
        is_temporary: Whether a later import or registration may still give it one.
        field: `Class.field`, once that is known.
    """

    def __init__(self, problem: str, *, is_temporary: bool = False) -> None:
        super().__init__(problem)
        self.is_temporary = is_temporary
        self.field = ""


class Mismatch(Exception):
    """A value does not match its schema. Each container adds a segment to the path."""

    def __init__(self, problem: str) -> None:
        super().__init__(problem)
        self._segments: list[str] = []

    def __str__(self) -> str:
        segments = self._segments[::-1]
        more = "…" if len(segments) > MAX_SEGMENTS else ""
        return f"state{''.join(segments[:MAX_SEGMENTS])}{more}: {self.args[0]}"

    def inside(self, segment: str) -> Self:
        """Add the segment from the container to the value, such as `.name` or `[2]`."""
        self._segments.append(segment)
        return self


class UnknownFields(NamedTuple):
    """The fields of a stored object that its class does not declare.

    Attributes:
        owner: The object. This reference keeps its `id` from being used again.
        cls: The class that it was read as.
        members: The fields, as members of a JSON object.
    """

    owner: Any
    cls: type
    members: list[str]


Unknown = dict[int, UnknownFields]
"""The unknown fields of a state, by the `id` of their objects."""


class WithParts(Unknown):
    """Makes `Schema.write` add to `parts` the mutable data, and whatever holds such data."""

    __slots__ = ("parts",)

    parts: list[Any]


def list_holder(value: Any, unknown: Any, listed: int) -> None:
    """Add a written value to the parts of a `WithParts`, if those are now more than `listed`."""
    if len(unknown.parts) > listed:
        unknown.parts.append(value)


Retired: TypeAlias = "Mapping[type, Collection[str]]"
"""The *retired* fields of each class: those that are known to be removed, not renamed."""


class ReadContext:
    """The options for reading one state, and what the schemas find while they read it.

    Attributes:
        unknown: The stored fields that their classes do not declare.
        has_defaults: Whether a field was missing, and got its default.
        has_flags: Whether names in the plain data may have flags (`flags.py`).
        retired: The fields that are known to be removed, so they do not suggest a rename.
    """

    __slots__ = ("has_defaults", "has_flags", "retired", "unknown")

    def __init__(
        self, *, has_flags: bool = False, retired: Retired | None = None
    ) -> None:
        self.has_flags = has_flags
        self.retired = retired or {}
        self.unknown: Unknown = {}
        self.has_defaults = False


class Schema(ABC):
    """Writes and reads the values of one annotation.

    Attributes:
        name: The annotation, for errors.
        types: The exact types of its values; none if only `write` can tell.
        json_types: The types of the plain data that it writes.
        as_is: Types of plain data that `read` returns unchanged, so a caller may skip it.
    """

    name: str
    types: tuple[type, ...]
    json_types: tuple[type, ...]
    as_is: tuple[type, ...] = ()

    @abstractmethod
    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        """Return the JSON for a value, which may nest `levels` levels deep.

        Raises:
            Mismatch: The value would not be read back equal.
        """

    @abstractmethod
    def read(self, plain: Any, context: ReadContext) -> Any:
        """Return the value for plain data.

        Raises:
            Mismatch: The data does not match this schema.
        """

    def finish(self) -> None:  # noqa: B027 - most schemas need nothing
        """Complete this schema once the inner ones exist; an annotation may be recursive.

        Raises:
            Unsupported: The inner schemas conflict, as two members of a union may.
        """

    def resolved(self) -> Schema:
        """Return the schema that does the work; only an alias returns another."""
        return self

    def choices(self) -> list[Schema]:
        """Return the members of a union; for another schema, that schema."""
        return [self]

    def mismatch(self, value: Any) -> Mismatch:
        """Return the error for a value of another type."""
        given = "None" if value is None else type(value).__name__
        if given in self.name.split(" | "):
            given = f"{type(value).__module__}.{type(value).__qualname__}"
        return Mismatch(f"{given} where {self.name} is declared")


def types_read_as_is(schema: Schema) -> frozenset[type]:
    """Return the `as_is` of a schema, or of all members of a union."""
    return frozenset(t for each in schema.resolved().choices() for t in each.as_is)


def too_deep() -> Mismatch:
    """Return the error for a container that exceeds the depth limit."""
    return past_limit(Mismatch(f"the value contains itself, or is {DEEPER}"))


@contextmanager
def errors_without_values() -> Iterator[None]:
    """Keep keys, values and the texts of application errors out of a block's errors."""
    token = _hides_values.set(True)
    try:
        yield
    finally:
        _hides_values.reset(token)


def redacted(error: Exception) -> Exception:
    """Return an application's error; in `errors_without_values`, one without its text."""
    if not _hides_values.get() or isinstance(error, Mismatch):
        return error
    frame, line = [*walk_tb(error.__traceback__)][-1]
    place = f"{frame.f_code.co_filename}:{line}"
    return RedactedError(f"{type(error).__name__} at {place} (its text is hidden)")


class RedactedError(Exception):
    """Names the class and the place of an error whose text may have a secret."""


def shown(value: Any) -> str:
    """Return the beginning of a key or a value, for an error."""
    if _hides_values.get():
        return "<hidden>"
    try:
        text = repr(value)
    except ValueError:  # an integer with thousands of digits
        return "…"
    return text if len(text) <= MAX_TEXT else f"{text[:MAX_TEXT]}…"
