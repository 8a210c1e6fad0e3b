"""`Tracing`: the spans of a message at its sender, in the mailbox and in its handler.

The attributes follow OpenTelemetry's stable conventions for RPC. Their names are spelled
out, because the package that has them is not needed otherwise.
"""

from __future__ import annotations

import time
from functools import partial
from traceback import format_tb
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import trio
from opentelemetry import context, trace
from opentelemetry.trace import Span, SpanKind, StatusCode

from clusterkit import errors
from clusterkit.actors.middleware import Middleware
from clusterkit.actors.secrecy import is_from_secret_start, is_secret
from clusterkit.config import VERSION
from clusterkit.errors import ClusterError, Moved, NoSuchActor, NoSuchHandler, Rejected
from clusterkit.net.kernel import Kernel
from clusterkit.runtime.crash_barrier import leaves
from clusterkit.runtime.faults import describe, text_of, to_fault, traceback_of
from clusterkit.runtime.middleware.outcome import (
    UNKNOWN,
    handler_of,
    outcome_of,
    when_settled,
)
from clusterkit.runtime.runtime import Runtime
from clusterkit.text.tracebacks import MAX_TRACEBACK, linked_errors
from clusterkit.tracing import log_records, propagation

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.actors.middleware import Message
    from clusterkit.client.client import ClusterClient
    from clusterkit.node.node import ClusterNode
    from clusterkit.sagas.steps.step_try import StepTry

MAX_NAMES: Final = 512
"""Different names of spans for sending, and as many for handling."""

MAX_TEXT: Final = 256
"""Characters of an actor's name or an event in a span."""

_OUTCOME: Final = "clusterkit.outcome"
_OTHER: Final = "_other"

_NURSERY_OWNERS: Final = (Runtime.run.__code__, Kernel.run.__code__)

_QUOTE_A_HANDLER: Final = (
    *(errors.RemoteFault, errors.Rejected, errors.BadArguments, errors.BadMessage),
    *(errors.ActorDown, errors.NotSaved, errors.ChildGaveUp),
)


class Tracing(Middleware):
    """Makes OpenTelemetry spans for calls, casts and streams, and carries their context.

        async with create_cluster("foo", middleware=[Tracing()]) as node:
            ...

    Nodes and clients can share one object. From its creation on, all log records of the
    process have the attributes `otelTraceID` and `otelSpanID`. They are `0` outside
    of a trace.

    A trace ends at a node that lacks this middleware. Code that a timer, a reminder, a
    channel or `init` runs does not continue a trace.

    A span has these attributes:

    - `rpc.system.name` and `rpc.system`: `clusterkit`.
    - `rpc.method`: the event, such as `add`. It is `_OTHER` if the actor has no such
      handler, or if the sender has used 512 other events. `rpc.method_original` then has
      the event.
    - `rpc.status_code`: `ok`, `cancelled`, `rejected`, or the code of the error, such as
      `timeout`. A cast has none.
    - `error.type`: the class of the error, if the span's status is an error.
    - `server.address` and `server.port`, at the sender: the address of the actor's node.
    - `clusterkit.node`, `clusterkit.peer`, `clusterkit.kind` and `clusterkit.actor`. The
      last one includes the key of an entity.
    - `clusterkit.outcome`, if the span did not succeed. With `error`, the status of the
      sender's span and of the handler's is an error. With `rejected`, only the sender's is.
      With `cancelled` or `redirected`, neither is. A call is redirected if its entity is on
      another node, and the next try has its own span.

    Each try of `run.step` or `run.update` has a span, too, such as `step Order.checkout`.
    Its attributes are `clusterkit.node`, `clusterkit.actor`, `clusterkit.task`,
    `clusterkit.step` (the name), `clusterkit.try` (from 1), `clusterkit.outcome` and
    `error.type`. It ends before the commit of the result.

    The start of a child has a span such as `child Batch.send_all`. The child's steps and
    children lie below that span, also after a restart. The shared trace is usually that of
    the request that started the parent. It is a new trace if the parent was unloaded from
    memory before it started its first child. Baggage and `tracestate` are not stored. Waits
    have no span, and neither has a step that only returns its stored result in a replay.

    The span of a secret handler or task has the type and the frames of an error, but not its
    text. A sender cannot know which handlers are secret. So no span has the text of an error
    that may quote a handler, such as `RemoteFault`, `Rejected` or `ActorDown`, or of an
    error that one of these has caused.

    `OTEL_PROPAGATORS` or `set_global_textmap` decides what a message carries:

    - By default it carries the W3C `traceparent`, `tracestate` and `baggage`.
    - With `tracecontext` it carries no baggage.
    - With another format, such as `b3`, it also carries `traceparent` and `tracestate`. So
      traces join across nodes with different settings.
    - With `none` it carries nothing, and each handler begins a new trace.
    - With a name that is not installed, the node logs `propagator_unknown`. It uses
      `traceparent` and `tracestate`, and `baggage` if that is named.

    The context takes up to 4,096 characters of a message's metadata. Entries that do not
    fit are left out, and the log has `trace_context_cut`.

    Args:
        provider: Makes the tracer; None for the global provider, which may be set later.
    """

    def __init__(self, provider: trace.TracerProvider | None = None) -> None:
        self._tracer = trace.get_tracer("clusterkit", VERSION, provider)
        self._events: set[str] = set()
        self._handlers: set[str] = set()
        self._kernels: WeakValueDictionary[str, Kernel] = WeakValueDictionary()
        propagation.load()  # not in the event loop, at the first message
        log_records.install()

    def attach(self, node: ClusterNode | ClusterClient) -> None:
        """Keep the `node`'s long-lived tasks out of the trace in which they were started."""
        self._kernels[node.name] = node.kernel
        trio.lowlevel.add_instrument(_INSTRUMENT)  # idempotent

    def outgoing(self, message: Message) -> Iterator[None]:
        """Make the sender's span; see `Middleware.outgoing`."""
        event = _bounded(message.event, self._events)
        attributes = _attributes(message, is_known=event != _OTHER)
        span = self._tracer.start_span(
            f"{message.kind} {event}",
            kind=SpanKind.PRODUCER if message.kind == "cast" else SpanKind.CLIENT,
            attributes=attributes | self._server(message),
        )
        try:
            propagation.inject(trace.set_span_in_context(span), message.metadata)
            yield
        except BaseException as error:
            outcome = outcome_of(message, error)
            if _is_redirect(message, error):
                outcome = "redirected"
            elif outcome != "cancelled":
                set_error(span, error, hides=_is_secret(message))
            if isinstance(error, NoSuchHandler):
                span.update_name(f"{message.kind} {UNKNOWN}")
                span.set_attributes(_method(message, is_known=False))
                self._events.discard(message.event)
            span.set_attribute(_OUTCOME, outcome)
            _set_status_code(span, message, error)
            raise
        else:
            _set_status_code(span, message, None)
        finally:
            span.end()

    def _server(self, message: Message) -> dict[str, str | int]:
        """Return the address of the node that an outgoing message is for, if known."""
        kernel = self._kernels.get(message.node)
        if kernel is None:
            return {}
        is_local = message.peer == message.node
        address = kernel.address if is_local else kernel.address_of(message.peer)
        if address is None:
            return {}
        return {"server.address": address.host, "server.port": address.port}

    def incoming(self, message: Message) -> Iterator[None]:
        """Make the spans of the mailbox and the handler; see `Middleware.incoming`."""
        parent = propagation.extract(message.metadata)
        cls, event = handler_of(message)
        attributes = _attributes(message, is_known=event != UNKNOWN)
        name = _bounded(f"{cls}.{event}", self._handlers)
        now, start = time.time_ns(), self._tracer.start_span
        has_parent = trace.get_current_span(parent).get_span_context().is_valid
        if has_parent and message.waited is not None:
            came = now - round(message.waited * 1e9)
            start("queue", parent, attributes=attributes, start_time=came).end(now)
        kind = SpanKind.CONSUMER if message.kind == "cast" else SpanKind.SERVER
        span = start(name, parent, kind, attributes, start_time=now)
        token = context.attach(trace.set_span_in_context(span, parent))
        try:
            yield
        except BaseException as error:
            _end_handling(span, message, error)
            raise
        else:
            when_settled(message, partial(_end_handling, span, message))
        finally:
            context.detach(token)

    def _clusterkit_begin_try(
        self, step: StepTry
    ) -> Callable[[BaseException | None], None]:
        """Begin the span of a step's try; return the function that ends it."""
        run, activation = step.runner.run, step.runner.tasks.activation
        cls, record, parent = type(run.tasks.server), step.runner.record, None
        if step.verb == "child" and not record.trace:  # it joins that of its starter
            record.trace = record.context.copy().run(propagation.traceparent)
        if record.trace and not trace.get_current_span().get_span_context().is_valid:
            parent = propagation.stored_context(record.trace)
        span = self._tracer.start_span(
            _bounded(f"{step.verb} {cls.__name__}.{run.name}", self._handlers),
            parent,
            attributes={
                "clusterkit.node": activation.runtime.name,
                "clusterkit.actor": text_of(activation.name, MAX_TEXT),
                "clusterkit.task": text_of(run.label, MAX_TEXT),
                "clusterkit.step": text_of(step.name, MAX_TEXT),
                "clusterkit.try": step.number,
            },
        )
        token = context.attach(trace.set_span_in_context(span))
        if step.verb == "child":
            record.trace = record.trace or propagation.traceparent()

        def end(error: BaseException | None) -> None:
            context.detach(token)
            if error is not None:
                span.set_attribute(_OUTCOME, outcome := _outcome_of_try(error))
                if outcome == "error":
                    set_error(span, error, hides=is_secret(cls, run.name))
                    add_traceback(span, error, hides=is_secret(cls, run.name))
            span.end()

        return end


def _outcome_of_try(error: BaseException) -> str:
    if not isinstance(error, Exception):
        return "cancelled"
    [first, *others] = leaves(error)
    return "rejected" if isinstance(first, Rejected) and not others else "error"


def _end_handling(
    span: trace.Span, message: Message, error: BaseException | None
) -> None:
    """End the span of a handler."""
    _set_status_code(span, message, error)
    if error is not None:
        outcome = outcome_of(message, error)
        span.set_attribute(_OUTCOME, outcome)
        if outcome == "error":
            log_records.attach_ids(error, span)
            set_error(span, error, hides=_is_secret(message))
            add_traceback(span, error, hides=_is_secret(message))
    span.end()


def _attributes(message: Message, *, is_known: bool) -> dict[str, str]:
    return {
        "rpc.system.name": "clusterkit",
        "rpc.system": "clusterkit",  # its name before the conventions were stable
        **_method(message, is_known=is_known),
        "clusterkit.kind": message.kind,
        "clusterkit.actor": text_of(message.actor, MAX_TEXT),
        "clusterkit.node": message.node,
        "clusterkit.peer": message.peer,
    }


def _method(message: Message, *, is_known: bool) -> dict[str, str]:
    """Return the method. It is the event alone: a sender does not know the class."""
    event = text_of(message.event, MAX_TEXT)
    if is_known:
        return {"rpc.method": event}
    return {"rpc.method": "_OTHER", "rpc.method_original": event}


def _set_status_code(
    span: trace.Span, message: Message, error: BaseException | None
) -> None:
    """Set the code of the answer; a cast has none."""
    if message.kind == "cast":
        return
    if error is None:
        code = "ok"
    elif outcome_of(message, error) == "cancelled":
        code = "cancelled"
    elif isinstance(error, Rejected):  # its own code may be any text of a handler
        code = Rejected.code
    elif message.type is not None:  # the handler's end
        code = to_fault(error)[0]
    else:
        code = error.code if isinstance(error, ClusterError) else ClusterError.code
    span.set_attribute("rpc.status_code", code)


def _bounded(name: str, used: set[str]) -> str:
    if name not in used:
        if len(used) >= MAX_NAMES or len(name) > MAX_TEXT:
            return _OTHER
        used.add(name)
    return name


def _is_redirect(message: Message, error: BaseException) -> bool:
    """Return whether an entity is on another node, where the call is tried next."""
    to_entity = message.kind == "call" and "/" in message.actor
    return to_entity and isinstance(error, (Moved, NoSuchActor))


class _TaskRoots(trio.abc.Instrument):
    """Keeps the lasting tasks of a node out of the trace that happened to start them.

    A task inherits the current span. All timers of an actor that a request has started, and
    all log lines of a link that it has dialled, would belong to that request for ever.
    """

    def task_spawned(self, task: trio.lowlevel.Task) -> None:
        nursery = task.parent_nursery
        owner = None if nursery is None else nursery.parent_task.coro
        if getattr(owner, "cr_code", None) in _NURSERY_OWNERS:
            task.context.run(context.attach, context.Context())


_INSTRUMENT: Final = _TaskRoots()


def set_error(span: Span, error: BaseException, *, hides: bool) -> None:
    """Set the status of a span, without the error text of a secret handler.

    Only the node of a handler knows whether it is secret. So the text of a handler's error
    is at most in that handler's own span, never in those of its callers.
    """
    name = type(error).__name__
    span.set_attribute("error.type", name)
    span.set_status(
        StatusCode.ERROR,
        name if hides or _may_quote_a_handler(error) else describe(error),
    )


def add_traceback(span: Span, error: BaseException, *, hides: bool) -> None:
    """Add the traceback. `record_exception` has no limits, and trusts `str(error)`."""
    if not span.is_recording():
        return
    name = type(error).__name__
    details = {"exception.type": name}
    if hides or _may_quote_a_handler(error):
        frames = "".join([*format_tb(error.__traceback__), name])
        details["exception.stacktrace"] = text_of(frames, MAX_TRACEBACK)
    else:
        details["exception.message"] = text_of(error)
        details["exception.stacktrace"] = traceback_of(error)
    span.add_event("exception", details)


def _is_secret(message: Message) -> bool:
    return message.type is not None and is_secret(message.type, message.event)


def _may_quote_a_handler(error: BaseException) -> bool:
    quotes = any(isinstance(each, _QUOTE_A_HANDLER) for each in linked_errors(error))
    return quotes or is_from_secret_start(error)
