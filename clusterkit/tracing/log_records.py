"""Gives log records the ids of the current span, as `otelTraceID` and `otelSpanID`.

Those are the names that OpenTelemetry's instrumentation of `logging` uses, with "0"
outside of a trace. A name such as `trace_id` would make `extra={"trace_id": …}` raise.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final

from opentelemetry import trace

from clusterkit.runtime.crash_barrier import leaves
from clusterkit.structured_logging import logged_error

if TYPE_CHECKING:
    from collections.abc import Callable

_IDS: Final = "_clusterkit_span"


class _RecordFactory:
    """Adds the ids to the records of another factory."""

    def __init__(self, former: Callable[..., logging.LogRecord]) -> None:
        self._former = former

    def __call__(self, *args: Any, **kwargs: Any) -> logging.LogRecord:
        record = self._former(*args, **kwargs)
        error = logged_error.get()
        attached = () if error is None else (vars(e).get(_IDS) for e in leaves(error))
        ids = next(filter(None, attached), None) or _ids(trace.get_current_span())
        record.otelTraceID, record.otelSpanID = ids
        return record


def install() -> None:
    """Add the ids to all log records of this process from now on."""
    former = logging.getLogRecordFactory()
    if not isinstance(former, _RecordFactory):
        logging.setLogRecordFactory(_RecordFactory(former))


def attach_ids(error: BaseException, span: trace.Span) -> None:
    """Note the span in an error, since its crash is logged after the span has ended."""
    for leaf in leaves(error):  # a group may be split before that
        vars(leaf)[_IDS] = _ids(span)


def _ids(span: trace.Span) -> tuple[str, str]:
    ids = span.get_span_context()
    if not ids.is_valid:
        return "0", "0"
    return trace.format_trace_id(ids.trace_id), trace.format_span_id(ids.span_id)
