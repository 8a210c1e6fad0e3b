"""Says why a value cannot be shown, without quoting it: it may hold what the feed hides."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Any, Final

from pydantic import ValidationError
from pydantic_core import PydanticSerializationError

from clusterkit.aio.web.shown.kinds import class_of, field_classes_in
from clusterkit.annotations.fields import declared_fields

noted: Final[ContextVar[list[Unshowable]]] = ContextVar("noted")
"""The refusals while pydantic writes one value. Its own error keeps only their texts."""


class Unshowable(ValueError):
    """A value cannot be shown. The text names only classes and fields, so it may be logged.

    Attributes:
        is_final: Whether validating the value's fields has been tried, and has not helped.
    """

    def __init__(self, reason: str, *, is_final: bool = False) -> None:
        super().__init__(reason)
        self.is_final = is_final
        noted.get([]).append(self)


def reason_for(error: Exception, annotation: Any) -> str:
    """Return a text for an error. Those of pydantic and of a serializer may quote the value."""
    cause = error.__cause__ or error
    for each in error, cause:
        if isinstance(each, Unshowable):
            return str(each)
    if isinstance(cause, ValidationError):
        return _reason_for_misfit(cause, annotation)
    if isinstance(cause, PydanticSerializationError):
        return "a part of it does not fit its annotation, or pydantic cannot write it"
    return f"pydantic or a serializer has raised {type(cause).__name__}"


def _reason_for_misfit(error: ValidationError, annotation: Any) -> str:
    misfits = error.errors(include_input=False)
    for misfit in misfits:
        if isinstance(refusal := misfit.get("ctx", {}).get("error"), Unshowable):
            return str(refusal)
    # A location also has the keys of dicts, which are a part of the value.
    classes = map(class_of, field_classes_in(annotation))
    names = {name for cls in classes for name in declared_fields(cls)}
    path = ".".join(str(step) for step in misfits[0]["loc"] if step in names)
    what = f"the field {path}" if path else "it"
    return (
        f"{what} does not fit the annotation ({misfits[0]['type']}); send the declared "
        "type, or add the value's type to the annotation"
    )
