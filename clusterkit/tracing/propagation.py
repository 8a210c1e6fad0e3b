"""The context of a trace in the metadata of a message.

The program's global propagator writes and reads it; `OTEL_PROPAGATORS` sets that. Any
other format of trace context gets the W3C's beside it, which nodes of every release read.
"""

from __future__ import annotations

import logging
import os
import time
from functools import cache
from typing import TYPE_CHECKING, Final

from opentelemetry.baggage.propagation import W3CBaggagePropagator
from opentelemetry.context import Context, get_current
from opentelemetry.propagators.composite import CompositePropagator
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from clusterkit.actors.metadata import MAX_CHARACTERS, MAX_ENTRIES
from clusterkit.structured_logging import LogThrottle, log

if TYPE_CHECKING:
    from collections.abc import Callable

    from opentelemetry.propagators.textmap import TextMapPropagator

logger = logging.getLogger("clusterkit.tracing")

MAX_SHARE: Final = MAX_CHARACTERS // 2
"""Characters that tracing takes at most, so that later middleware has room."""

_TRACE: Final = TraceContextTextMapPropagator()
_BAGGAGE: Final = W3CBaggagePropagator()
_throttle = LogThrottle(time.monotonic)


@cache
def load() -> Callable[[], TextMapPropagator]:
    """Return the function that returns the global propagator.

    OpenTelemetry cannot be imported if it does not know a name in `OTEL_PROPAGATORS`,
    and its older releases do not know `none`. The W3C's formats then stand in.
    """
    try:
        from opentelemetry.propagate import get_global_textmap  # noqa: PLC0415
    except ValueError as error:
        text = os.environ.get("OTEL_PROPAGATORS", "").strip() or "tracecontext,baggage"
        names = {name.strip().lower() for name in text.split(",")}
        if names - {"none", "tracecontext", "baggage"}:
            log(logger, logging.WARNING, "propagator_unknown", error=error)
        chosen: list[TextMapPropagator] = []
        if "none" not in names:
            chosen += [_TRACE] if names - {"baggage"} else []
            chosen += [_BAGGAGE] if "baggage" in names else []
        substitute = CompositePropagator(chosen)
        return lambda: substitute
    return get_global_textmap


def inject(context: Context, metadata: dict[str, str]) -> None:
    """Add a context to metadata. Leave out what does not fit, so the message is sent."""
    headers: dict[str, str] = {}
    for propagator in _propagators():
        propagator.inject(headers, context)
    used = sum(len(key) + len(str(value)) for key, value in metadata.items())
    room = min(MAX_SHARE, MAX_CHARACTERS - used)
    # Baggage last, in whatever order they were named: it must not crowd out the trace.
    for key, value in sorted(headers.items(), key=lambda item: "baggage" in item[0]):
        kept = _cut(value, room - len(key) if len(metadata) < MAX_ENTRIES else 0)
        if kept:
            metadata[key] = kept
            room -= len(key) + len(kept)
        if kept != value and (due := _throttle.due(key)) is not None:
            fields = {"key": key, "characters": len(value), "kept": len(kept), **due}
            log(logger, logging.WARNING, "trace_context_cut", **fields)


def extract(metadata: dict[str, str]) -> Context:
    """Return the sender's context; an empty one if it has sent no valid one."""
    context = Context()
    for propagator in _propagators():
        context = propagator.extract(metadata, context)
    return context


def traceparent() -> str:
    """Return the current span as text to store; "" for none."""
    headers: dict[str, str] = {}
    _TRACE.inject(headers)
    return headers.get("traceparent", "")


def stored_context(text: str) -> Context:
    """Return the current context with the span that `traceparent` has named."""
    return _TRACE.extract({"traceparent": text}, get_current())


def _propagators() -> tuple[TextMapPropagator, ...]:
    chosen = load()()
    fields = set(chosen.fields) - _BAGGAGE.fields
    return (_TRACE, chosen) if fields and "traceparent" not in fields else (chosen,)


def _cut(value: str, room: int) -> str:
    """Return the members of a list with commas that fit; none is split."""
    kept = []
    for member in value.split(","):
        if len(member) <= room:
            kept.append(member)
            room -= len(member) + 1
    return ",".join(kept)
