"""Records the messages of single actors, for as long as viewers ask for them."""

from __future__ import annotations

import reprlib
from collections import Counter, deque
from functools import partial
from itertools import count, islice
from math import inf
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.display.arguments import bare_secrets
from clusterkit.actors.middleware import Middleware
from clusterkit.actors.secrecy import is_from_secret_start, is_secret
from clusterkit.cluster.reserved_names import OWN
from clusterkit.errors import Rejected
from clusterkit.node.overview.keepalive import Keepalive
from clusterkit.node.overview.snapshot import TraceBatch, TracedMessage
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.faults import describe, is_an_answer, text_of
from clusterkit.runtime.middleware.outcome import when_settled
from clusterkit.runtime.redaction import error_class, redact
from clusterkit.text.passwords import LOOK_AHEAD, safe_head

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import ExitStack

    from clusterkit.actors.middleware import Message
    from clusterkit.runtime.runtime import Runtime

PER_SECOND: Final = 50
"""Messages that are recorded in a second. Beyond that quota, up to the same number of failed
messages are recorded."""

KEEPALIVE: Final = 3.0
"""Seconds after the last query at which a trace ends."""

MAX_TRACES: Final = 16
MAX_KEPT: Final = 200
MAX_TEXT: Final = 200
MAX_ARGUMENTS: Final = 8


class Tracer:
    """The traces of a node. All viewers of an actor share one trace."""

    def __init__(self, runtime: Runtime, wall_clock: Callable[[], float]) -> None:
        self._runtime = runtime
        self._wall_clock = wall_clock
        self._traces: dict[str, tuple[_Recorder, Keepalive]] = {}
        self._runs = count(1)

    def __repr__(self) -> str:
        return f"<Tracer {list(self._traces)}>"

    def read(self, actor: str, run: str, after: int) -> TraceBatch:
        """Begin or continue a trace.

        Args:
            actor: The actor's name, or `kind/key`. An entity is not started by this.
            run: The `run` of the previous batch; "" at first.
            after: The `last` of the previous batch.

        Raises:
            NoSuchActor: No actor has this name at the first read. Later reads accept a
                missing actor, since it may come back. An entity may always be absent.
            Rejected: The actor belongs to the node itself, or the node has too many traces.
        """
        runtime = self._runtime
        may_be_absent = run or "/" in actor
        process = runtime.registry.get(actor) if may_be_absent else runtime.local(actor)
        if (process.name if process else actor) in OWN:
            raise Rejected(f"cannot trace {actor!r}: it belongs to the node itself")
        if actor not in self._traces:
            if len(self._traces) >= MAX_TRACES:
                raise Rejected(
                    f"{runtime.name} traces {MAX_TRACES} actors; end one trace first"
                )
            name = f"{runtime.name} {runtime.kernel.me.incarnation} {next(self._runs)}"
            recorder = _Recorder(name, runtime, self._wall_clock)
            self._traces[actor] = (
                recorder,
                Keepalive(runtime, partial(self._begin, actor)),
            )
        recorder, keepalive = self._traces[actor]
        keepalive.extend(KEEPALIVE)
        kept = recorder.kept if run == recorder.run else ()
        messages = tuple(message for message in kept if message.number > after)
        return TraceBatch(
            node=runtime.name, run=recorder.run, last=recorder.last, messages=messages
        )

    def _begin(self, actor: str, stack: ExitStack) -> None:
        stack.callback(self._traces.pop, actor)
        stack.enter_context(
            self._runtime.middleware.added(self._traces[actor][0], actor)
        )


class _Recorder(Middleware):
    """Counts all messages of one actor, and keeps some."""

    def __init__(
        self, run: str, runtime: Runtime, wall_clock: Callable[[], float]
    ) -> None:
        self.run = run
        self.last = 0
        self.kept: deque[TracedMessage] = deque(maxlen=MAX_KEPT)
        self._runtime = runtime
        self._now = runtime.now
        self._wall_clock = wall_clock
        self._second = -inf
        self._taken: Counter[str] = Counter()

    def incoming(self, message: Message) -> Iterator[None]:
        is_shown = self._has_room("any")
        # A handler may change the arguments.
        arguments = _arguments(message) if is_shown else None
        began = self._now()

        def note(error: BaseException | None) -> None:
            self.last += 1
            if is_shown:
                self._keep(message, arguments, began, error)
            elif error is not None and self._has_room("failed"):
                self._keep(message, _arguments(message), began, error)

        try:
            yield
        except BaseException as error:
            note(error)
            raise
        when_settled(message, note)

    def _has_room(self, quota: str) -> bool:
        if (now := self._now()) >= self._second + 1:
            self._second = now
            self._taken.clear()
        self._taken[quota] += 1
        return self._taken[quota] <= PER_SECOND

    def _keep(
        self,
        message: Message,
        arguments: str | None,
        began: float,
        error: BaseException | None,
    ) -> None:
        duration, outcome, text = self._now() - began, "ok", ""
        arguments = redact(self._runtime, arguments, mask=None)
        if error is not None and not is_crash(error):
            outcome = "cancelled"
        elif error is not None:
            answered = message.kind != "cast" and is_an_answer(error)
            outcome = "rejected" if answered else "failed"
            text = (
                error_class(error)
                if arguments is None or is_from_secret_start(error)
                else redact(self._runtime, describe(error))
            )
        self.kept.append(
            TracedMessage(
                number=self.last,
                time=self._wall_clock() - duration,
                kind=message.kind,
                event=text_of(message.event, MAX_TEXT),
                arguments=arguments,
                sender=message.peer,
                duration=duration,
                outcome=outcome,
                error=text_of(text, MAX_TEXT),
            )
        )


class _Short(reprlib.Repr):
    """Does not copy or sort a large value only to show its beginning."""

    def repr1(self, x: Any, level: int) -> str:
        if (
            isinstance(x, (bytes, bytearray, dict, set, frozenset))
            and len(x) > MAX_TEXT
        ):
            return f"<{type(x).__name__} of {len(x)}>"
        # `reprlib` cuts out the middle of a string, which may be what identifies a password.
        if type(x) is str:
            x = safe_head(x, MAX_TEXT)
        return super().repr1(x, level)

    def repr_instance(self, x: Any, level: int) -> str:
        return safe_head(super().repr_instance(x, level), self.maxstring)


def _has_bare_secret(cls: Any, message: Message) -> bool:
    task = getattr(cls, "_clusterkit_tasks", {}).get(message.event)
    method = task or cls._clusterkit_handlers.get(message.event)
    if method is None:
        return False
    args = *[None] * (2 if task else method._leading), *message.args  # noqa: SLF001
    return bool(bare_secrets(method.function, args, message.kwargs))


def _arguments(message: Message) -> str | None:
    if message.type is None or is_secret(message.type, message.event):
        return None
    if _has_bare_secret(message.type, message):
        return None
    short = _Short()
    short.maxlevel, short.maxstring, short.maxother = 2, 60, 4 * LOOK_AHEAD
    named = islice(message.kwargs.items(), MAX_ARGUMENTS)
    try:
        words = [short.repr(value) for value in message.args[:MAX_ARGUMENTS]]
        words += [f"{name}={short.repr(value)}" for name, value in named]
    except Exception as error:  # noqa: BLE001 - a trace must not refuse the message
        return f"<repr raised {error_class(error)}>"
    if len(words) < len(message.args) + len(message.kwargs):
        words.append("…")
    return text_of(", ".join(words), MAX_TEXT)
