"""`Form`: how the values of one annotation are written as JSON, and read again.

A form writes text, and checks the exact type of each value on the way. So what it has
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

from clusterkit.wire.validation import DEEPER

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

ALL_KINDS: Final = (NoneType, bool, int, float, str, list, dict)
"""The types of plain data."""

MAX_STEPS: Final = 12
"""Steps of a path that an error shows."""

MAX_TEXT: Final = 60
"""Characters of a key or a value that an error shows."""

_hides_values = ContextVar("hides_values", default=False)


class Unsupported(Exception):
    """An annotation has no form.

    Attributes:
        may_pass: Whether it may get one when the program is imported completely.
        field: `Class.field`, once that is known.
    """

    def __init__(self, problem: str, *, may_pass: bool = False) -> None:
        super().__init__(problem)
        self.may_pass = may_pass
        self.field = ""


class Misfit(Exception):
    """A value does not fit its form. Each container adds its step to the path."""

    def __init__(self, problem: str) -> None:
        super().__init__(problem)
        self._steps: list[str] = []

    def __str__(self) -> str:
        steps = self._steps[::-1]
        more = "…" if len(steps) > MAX_STEPS else ""
        return f"state{''.join(steps[:MAX_STEPS])}{more}: {self.args[0]}"

    def inside(self, step: str) -> Self:
        """Add the step from the container to the value, such as `.name` or `[2]`."""
        self._steps.append(step)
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


Retired: TypeAlias = "Mapping[type, Collection[str]]"
"""By class, the fields that were removed without a rename."""


class Reading:
    """What was noticed while a state was read.

    Attributes:
        unknown: The unknown fields.
        has_defaults: Whether a field was missing, and has got its default.
        has_flags: Whether names in the plain data may have flags.
        retired: The unknown fields that are no sign of a rename.
    """

    __slots__ = ("has_defaults", "has_flags", "retired", "unknown")

    def __init__(
        self, *, has_flags: bool = False, retired: Retired | None = None
    ) -> None:
        self.has_flags = has_flags
        self.retired = retired or {}
        self.unknown: Unknown = {}
        self.has_defaults = False


class Form(ABC):
    """Writes and reads the values of one annotation.

    Attributes:
        name: The annotation, for errors.
        types: The exact types of its values; none if only `write` can tell.
        kinds: The types of the plain data that it writes.
    """

    name: str
    types: tuple[type, ...]
    kinds: tuple[type, ...]

    @abstractmethod
    def write(self, value: Any, room: int, unknown: Unknown) -> str:
        """Return the JSON for a value, in which containers may nest `room` deep.

        Raises:
            Misfit: The value would not be read back equal.
        """

    @abstractmethod
    def read(self, plain: Any, reading: Reading) -> Any:
        """Return the value for plain data.

        Raises:
            Misfit: This form has not written the data.
        """

    def finish(self) -> None:  # noqa: B027 - most forms need nothing
        """Do what has to wait for the forms inside, since an annotation may be recursive.

        Raises:
            Unsupported: They do not fit together.
        """

    def resolved(self) -> Form:
        """Return the form that does the work; only an alias returns another."""
        return self

    def choices(self) -> list[Form]:
        """Return the members of a union; for another form, that form."""
        return [self]

    def misfit(self, value: Any) -> Misfit:
        """Return the error for a value of another type."""
        given = "None" if value is None else type(value).__name__
        if given in self.name.split(" | "):
            given = f"{type(value).__module__}.{type(value).__qualname__}"
        return Misfit(f"{given} where {self.name} is declared")


def too_deep() -> Misfit:
    """Return the error for a container that has no room."""
    return Misfit(f"the value contains itself, or is {DEEPER}")


@contextmanager
def errors_without_values() -> Iterator[None]:
    """Keep keys, values and the texts of foreign errors out of the errors of a block."""
    token = _hides_values.set(True)
    try:
        yield
    finally:
        _hides_values.reset(token)


def stand_in(error: Exception) -> Exception:
    """Return an error of foreign code; where values are hidden, one without its text."""
    if not _hides_values.get() or isinstance(error, Misfit):
        return error
    frame, line = [*walk_tb(error.__traceback__)][-1]
    place = f"{frame.f_code.co_filename}:{line}"
    return Withheld(f"{type(error).__name__} at {place} (its text is hidden)")


class Withheld(Exception):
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
