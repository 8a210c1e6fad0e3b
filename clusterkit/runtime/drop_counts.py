"""Counts of the messages that this node drops or refuses, as events and log lines.

Each message that reaches no handler is counted once, by the node that dropped or
refused it. Counts are gathered by reason, peer and actor, and published at most once
per interval. So a flood of messages makes one event and one log line, and so does a
single message. Only the debug event `cast_fate` has each cast, with a finer reason.
"""

from __future__ import annotations

import logging
from collections import Counter
from logging import WARNING
from typing import TYPE_CHECKING, Final, Literal

import trio

from clusterkit.events import Busy, BusyReason, Dropped, DropReason
from clusterkit.runtime.faults import text_of
from clusterkit.structured_logging import LogThrottle, log
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from clusterkit.events import Event
    from clusterkit.runtime.process.process import Process

logger = logging.getLogger("clusterkit.actors")
fates = logging.getLogger("clusterkit.casts")

Cause = Literal["stopped", "out_of_time", "cut", "crash_loop", "door_full", "order"]
"""Why a cast was dropped or returned, where a `DropReason` says too little.

- `stopped`: its receiver had been stopped.
- `out_of_time`: it was still queued when a shutdown ran out of time.
- `cut`: its handler was cancelled.
- `crash_loop`: its receiver has crashed too often in a row, or cannot start.
- `door_full`: a node in shutdown held so many of a sender's casts that the sender would have
  to wait.
- `order`: it must not overtake earlier casts that were returned to the sender.
"""

Why = Cause | DropReason | Literal["undelivered"]
"""The `reason` of the log event `cast_fate`."""

SILENCE: Final = 10.0
"""Seconds between two log lines with the same reason, peer and actor. Events are
published regardless."""

CAST_SILENCE: Final = 60.0
"""Seconds between two log lines about the same cast to the same actor."""

MAX_KINDS: Final = 256
"""The most combinations of reason, peer and actor that are counted separately at one time.
Also the most pairs of actor and cast whose last log line is remembered."""

MAX_TEXT: Final = 128
"""Characters of the name of an actor or a cast in a log line."""

_LOGGED_AS_CASTS: Final = frozenset({"no_actor", "no_handler", "rejected"})
"""Reasons that have a log line of their own, `cast_dropped`, with the name of the
cast."""

_HARMLESS: Final = frozenset({"expired", "abandoned", "late_reply", "late_chunk"})
"""Reasons that are no loss, since no caller waits for the message any more."""

_NEVER_OF_CASTS: Final = _HARMLESS | {"overrun", "no_room"}
"""Reasons that apply only to calls, answers and streams. A large cast always gets room."""

_OVERLOAD_HINT: Final = (
    "calls arrive faster than they are handled; make the handler or the store faster, "
    "spread the calls over more actors, keys or hosts, or send fewer"
)

_Kind = tuple[type[Dropped] | type[Busy], str, str, str]


class DropCounts:
    """Counts what a node drops or refuses.

    Args:
        node: Its name.
        spawn: Starts a task.
        notify: Publishes an event.
        interval: Seconds for which counts are gathered before they are published.

    Attributes:
        dropped: Messages dropped, by reason; see `events.Dropped`.
        busy: Messages refused, by reason; see `events.Busy`.
    """

    def __init__(
        self,
        node: str,
        spawn: Callable[[Callable[[], Awaitable[None]]], None],
        notify: Callable[[Event], None],
        interval: float,
    ) -> None:
        self.dropped: Counter[str] = Counter()
        self.busy: Counter[str] = Counter()
        self._node, self._spawn = node, spawn
        self._notify = notify
        self._interval = interval
        self._is_finished = False
        self._unpublished: dict[_Kind, int] = {}
        now = trio.current_time
        self._throttle = LogThrottle(now, silence=SILENCE)
        self._casts = LogThrottle(now, silence=CAST_SILENCE, most=MAX_KINDS)

    def __repr__(self) -> str:
        return f"<DropCounts dropped={self.dropped.total()} busy={self.busy.total()}>"

    def drop(
        self, reason: DropReason, *, peer: str = "", actor: str = "", n: int = 1
    ) -> None:
        """Count messages that were dropped.

        Args:
            reason: Why.
            peer: The node that sent them, or that they were for; "" for several.
            actor: The actor that they were for; "" if it is not known.
            n: How many. 0 publishes nothing.
        """
        if n:
            self._note((Dropped, reason, peer, _cut(actor)), n)
            if reason not in _NEVER_OF_CASTS:
                self.explain("dropped", reason, actor, n)

    def drop_with_actor(self, actor: str, n: int, why: Why) -> None:
        """Count casts that are lost with an actor or its instance."""
        if n:
            self._note((Dropped, "actor_ended", "", _cut(actor)), n)
            self.explain("dropped", why, actor, n)

    def casts(self) -> int:
        """Return how many casts were dropped so far."""
        return sum(n for why, n in self.dropped.items() if why not in _NEVER_OF_CASTS)

    def explain(self, fate: str, why: Why, actor: str, n: int = 1) -> None:
        """Log at once, and without throttling, why casts were `dropped` or `returned`."""
        fields = {"node": self._node, "actor": actor or None, "n": n}
        log(fates, logging.DEBUG, "cast_fate", fate=fate, reason=why, **fields)

    def drop_waiting(self, process: Process) -> None:
        """Remove and count the casts that still wait for an actor when its node ends."""
        if process.name.startswith("_"):  # no loss: other nodes repeat gossip
            return
        ended = process.ended or []
        others = [item for item in ended if item[0][m.KIND] != m.CAST]
        n, ended[:] = len(ended) - len(others), others
        while process.mailbox.drop_oldest_cast() is not None:
            n += 1
        process.count_lost(n, "out_of_time")

    def drop_cut(self, process: Process, n: int = 1) -> None:
        """Count casts whose handlers were cancelled, unless `finish` has done so."""
        if not self._is_finished and not process.name.startswith("_"):
            process.count_lost(n, "cut")

    def finish(self, actors: Iterable[Process]) -> None:
        """Count and publish the casts lost at shutdown, while the node has listeners."""
        for process in dict.fromkeys(actors):
            process.put_back_backlog()
            self.drop_waiting(process)
            if n := _casts_to_cut(process):
                self.drop_cut(process, n)
        self._is_finished = True
        self.publish()

    def refuse(self, reason: BusyReason, *, peer: str, actor: str) -> None:
        """Count a message that was refused with an error to its sender.

        Args:
            reason: Why.
            peer: The node that sent it, or that it was for.
            actor: The actor that it was for.
        """
        self._note((Busy, reason, peer, _cut(actor)), 1)

    def log_cast(
        self, actor: str, cast: str, peer: str, error: object, level: int = WARNING
    ) -> None:
        """Log a cast that no handler took, at most once per `CAST_SILENCE`.

        Args:
            actor: The actor that it was for.
            cast: The event.
            peer: The node or tool that sent it.
            error: Why it was dropped.
            level: Level of the line. From `ERROR` on it is on stderr even if the
                program has not configured logging.
        """
        actor, cast = text_of(actor, MAX_TEXT), text_of(cast, MAX_TEXT)
        due = self._casts.due(actor, cast)
        if due is not None:
            fields = {"actor": actor, "cast": cast, "peer": peer, "error": error}
            log(logger, level, "cast_dropped", **fields, **due)

    def _note(self, kind: _Kind, n: int) -> None:
        """Add to the totals, and to the counts that are published next.

        Peers choose the names that key the counts, so beyond `MAX_KINDS` keys only the
        reason is kept.
        """
        totals = self.dropped if kind[0] is Dropped else self.busy
        totals[kind[1]] += n
        unpublished = self._unpublished
        if not unpublished:
            self._spawn(self._publish_later)
        if kind not in unpublished and len(unpublished) >= MAX_KINDS:
            kind = (*kind[:2], "", "")
        unpublished[kind] = unpublished.get(kind, 0) + n

    async def _publish_later(self) -> None:
        await trio.sleep(self._interval)
        self.publish()

    def publish(self) -> None:
        """Publish an event for each count; log it if the same was not logged lately."""
        unpublished, self._unpublished = self._unpublished, {}
        for (event, reason, peer, actor), n in unpublished.items():
            self._notify(event(reason, peer, actor, n))  # type: ignore[arg-type]
            if reason not in _LOGGED_AS_CASTS:
                self._log(event.__name__.lower(), reason, peer, actor, n)

    def _log(self, event: str, reason: str, peer: str, actor: str, n: int) -> None:
        due = self._throttle.due(event, reason, peer, actor)
        if due is None:
            return
        level = logging.INFO if reason in _HARMLESS else WARNING
        fields = {"reason": reason, "peer": peer or None, "actor": actor or None}
        hint = _OVERLOAD_HINT if reason == "overload" else None
        log(logger, level, event, **fields, n=n, **due, hint=hint)


def count_unfinished(actors: Iterable[Process]) -> int:
    """Return how many casts `DropCounts.finish` would count now."""
    n = 0
    for process in dict.fromkeys(actors):
        if not process.name.startswith("_"):
            records = (*(item[0] for item in process.ended or ()), *process.work())
            casts = sum(record[m.KIND] == m.CAST for record in records)
            n += casts - len(process.casts_at_work()) + _casts_to_cut(process)
    return n


def _casts_to_cut(process: Process) -> int:
    """Count the casts at work, unless this actor runs the shutdown and so goes on."""
    n = len(process.casts_at_work())
    return 0 if n and process.owns(process.runtime.thread.task()) else n


def _cut(name: str) -> str:
    """Return an actor's name, cut to `MAX_TEXT` if it is too long for a real one.

    Entities are counted by kind, as `kind/`: thousands may be refused at once.
    """
    name = "".join(name.partition("/")[:2])
    return name if len(name) <= MAX_TEXT else text_of(name, MAX_TEXT)
