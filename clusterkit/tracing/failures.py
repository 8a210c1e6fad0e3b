"""What a span says about an error, without the texts of secret handlers.

Only the node of a handler knows whether it is secret. So the text of a handler's error
is at most in that handler's own span, never in those of its callers.
"""

from __future__ import annotations

from traceback import format_tb
from typing import TYPE_CHECKING, Final

from opentelemetry.trace import Span, StatusCode

from clusterkit import errors
from clusterkit.actors.secrecy import is_secret
from clusterkit.runtime.faults import describe, text_of, traceback_of
from clusterkit.text.tracebacks import MAX_TRACEBACK

if TYPE_CHECKING:
    from clusterkit.actors.middleware import Message

_QUOTE_A_HANDLER: Final = (
    *(errors.RemoteFault, errors.Rejected, errors.BadArguments, errors.BadMessage),
    *(errors.ActorDown, errors.NotSaved, errors.ChildGaveUp),
)


def set_error(span: Span, message: Message, error: BaseException) -> None:
    """Set the status of a span."""
    name = type(error).__name__
    span.set_attribute("error.type", name)
    span.set_status(
        StatusCode.ERROR, name if _may_be_secret(message, error) else describe(error)
    )


def add_traceback(span: Span, message: Message, error: BaseException) -> None:
    """Add the traceback. `record_exception` has no limits, and trusts `str(error)`."""
    if not span.is_recording():
        return
    name = type(error).__name__
    details = {"exception.type": name}
    if _may_be_secret(message, error):
        frames = "".join([*format_tb(error.__traceback__), name])
        details["exception.stacktrace"] = text_of(frames, MAX_TRACEBACK)
    else:
        details["exception.message"] = text_of(error)
        details["exception.stacktrace"] = traceback_of(error)
    span.add_event("exception", details)


def _may_be_secret(message: Message, error: BaseException) -> bool:
    if message.type is not None and is_secret(message.type, message.event):
        return True
    causes: list[BaseException | None] = [error]
    seen = set()
    while causes:
        cause = causes.pop()
        if isinstance(cause, _QUOTE_A_HANDLER):
            return True
        if cause is not None and id(cause) not in seen:
            seen.add(id(cause))
            causes += [cause.__cause__, cause.__context__]
            if isinstance(cause, BaseExceptionGroup):
                causes += cause.exceptions
    return False
