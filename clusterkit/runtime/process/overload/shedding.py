"""Refuses the calls that an overloaded actor could only answer late.

Nothing here runs until a caller has given up. So a burst that fits is answered in full,
and a calm actor measures nothing.

A queued call is described by its record, its origin and the deadline in its mailbox item.
"""

from __future__ import annotations

from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from clusterkit.runtime.faults import NotRun
from clusterkit.runtime.local_peer import LocalPeer
from clusterkit.runtime.process.mailbox import abandoned
from clusterkit.runtime.process.overload.patience import TOLERANCE, Patience
from clusterkit.wire.durable_call import TURN, Answered
from clusterkit.wire.messages import ACTOR, ARGS, BUDGET, CALL, CALL_ID, EVENT, KIND

if TYPE_CHECKING:
    from collections.abc import Callable, Sized

    from clusterkit.actors.handlers import Handler
    from clusterkit.runtime.local_peer import Origin
    from clusterkit.runtime.process.loop import Loop
    from clusterkit.wire.messages import Record

MARGIN: Final = 0.02
"""Share of a timeout that is kept for the delays that the host cannot measure."""

MAX_GROUPS: Final = 1024
"""Groups of callers whose `Patience` a node remembers."""

_LATE: Final = "not run, since the actor is overloaded and would have answered too late"


class _GivenUp(NamedTuple):
    """Replaces the budget in the record of a call that its caller has given up."""

    at: float
    timeout: float
    deadline: float | None  # of a local call, whose mailbox item has none


def mark_given_up(
    record: Record | None, now: float, local: tuple[float, float] | None = None
) -> None:
    """Note in the record of an open call when its caller has given up.

    `local` is the timeout and the deadline of a call from this node, which has no budget.
    """
    if record is not None and record[KIND] == CALL:
        record[BUDGET] = _GivenUp(now, *(local or (record[BUDGET] / 1000, None)))


def is_given_up(record: Record) -> bool:
    """Return whether a message is a call that `mark_given_up` has marked."""
    return record[KIND] == CALL and type(record[BUDGET]) is _GivenUp


def stated(
    loop: Loop, record: Record, origin: Origin, deadline: float
) -> tuple[float, float]:
    """Return the deadline and the timeout that a call has; `inf` if it is never refused."""
    event = record[EVENT]
    is_own = record[ACTOR].startswith("_") or (event.startswith("_") and event != TURN)
    if is_own or record[KIND] != CALL:
        return inf, inf
    timeout = inf
    if type(budget := record[BUDGET]) is _GivenUp:
        deadline, timeout = budget.deadline or deadline, budget.timeout
    elif type(origin) is not LocalPeer:
        timeout = budget / 1000
    elif (
        call := loop.runtime.calls.pending.get(record[CALL_ID])
    ) and call.peer is origin:
        deadline, timeout = call.ends_at, call.timeout
    return (deadline, timeout) if deadline < inf else (inf, inf)


def event_of(record: Record) -> str:
    """Return the event of a message, also of a call that is wrapped for a durable entity."""
    event: str = record[EVENT]
    match record[ARGS]:
        case [*_, [str(inner), *_]] if event == TURN:
            return inner
    return event


def _handler_of(loop: Loop, record: Record) -> Handler | None:
    return loop.declared_handlers.get(event_of(record))


def _group(loop: Loop, record: Record, origin: Origin, timeout: float) -> object:
    """Return the key of the group of calls that share one `Patience`."""
    return origin.name, _handler_of(loop, record), f"{timeout:.2g}"


def timing(
    loop: Loop, record: Record, origin: Origin, deadline: float
) -> tuple[float, float]:
    """Return the deadline and the timeout of an open call; `inf` if it is never refused.

    Both are shorter than the call states, if its caller is likely to give up earlier.
    """
    due, timeout = stated(loop, record, origin, deadline)
    groups = loop.runtime.patience
    if groups and (patience := groups.get(_group(loop, record, origin, timeout))):
        now, began = loop.runtime.now(), due - timeout
        patience.note_awaited(now - began, now)
        if (seconds := patience.seconds(now)) < (1 - MARGIN) * timeout:
            return began + (1 - TOLERANCE) * seconds, seconds
    return due, timeout


def waited(loop: Loop, record: Record, origin: Origin, deadline: float) -> float:
    """Learn from a call that has expired or was given up; return how long it has waited."""
    due, timeout = stated(loop, record, origin, deadline)
    if due == inf or not is_given_up(record):
        return timeout if loop.runtime.now() >= due else 0.0
    given_up: _GivenUp = record[BUDGET]
    groups, group = loop.runtime.patience, _group(loop, record, origin, timeout)
    patience = groups[group] = groups.pop(group, Patience())  # now the newest
    if len(groups) > MAX_GROUPS:
        del groups[next(iter(groups))]
    seconds = min(given_up.at - (due - timeout), timeout)
    patience.note_given_up(seconds, given_up.at)
    return seconds


def refuse(loop: Loop, record: Record, origin: Origin, deadline: float) -> None:
    """Answer a call that has not run, and never will.

    If its caller is expected to give up by itself, the answer waits for that. This shows
    whether the `Patience` still holds, and the caller gets the error that it expects.
    """
    runtime = loop.runtime
    runtime.drop_counts.refuse("overload", peer=origin.name, actor=loop.name)
    due, timeout = stated(loop, record, origin, deadline)
    answer = partial(_answer, loop, record, origin, deadline)
    if (seconds := timing(loop, record, origin, deadline)[1]) < timeout:
        wait = min((1 + TOLERANCE) * seconds, (seconds + timeout) / 2)
        runtime.timers.call_after(max(0, due - timeout + wait - runtime.now()), answer)
    else:
        answer()


def _answer(loop: Loop, record: Record, origin: Origin, deadline: float) -> None:
    if abandoned(record, origin):
        waited(loop, record, origin, deadline)
        return
    timing(loop, record, origin, deadline)  # notes that its caller still waits
    # As `Answered`, or a durable caller would repeat it behind its later calls.
    error = Answered(NotRun(_LATE)) if record[EVENT] == TURN else NotRun(_LATE)
    loop.runtime.inbound_calls.fail(origin, record, error)
    origin.wake()
    if (process := loop.runtime.registry.get(loop.name)) is not None:
        process.recheck_drain()


class Overload:
    """Measures handler durations for a mailbox or a pool in which a caller has given up.

    It refuses only calls whose timeout is not much longer than that caller has waited.

    Attributes:
        missed: The longest time after which a caller has given up.
        until: When the overload state expires: one timeout after the last call that was
            missed or refused.
    """

    __slots__ = ("_turns", "missed", "until")

    def __init__(self) -> None:
        self.until = -inf
        self.missed = 0.0
        self._turns: dict[Handler | None, tuple[float, float]] = {}  # mean, deviation

    def note_miss(self, seconds: float, now: float) -> None:
        """Note that a caller has given up after so many seconds."""
        self.missed = max(self.missed, seconds) if now <= self.until else seconds
        self.until = max(self.until, now + seconds)

    def refuses(
        self, loop: Loop, record: Record, origin: Origin, deadline: float, delay: float
    ) -> bool:
        """Refuse a call that would be late while others wait; return True if refused."""
        due, timeout = timing(loop, record, origin, deadline)
        if timeout > (1 + TOLERANCE) * self.missed:
            return False
        mean, deviation = self._turns.get(_handler_of(loop, record), (0.0, 0.0))
        connection, now = getattr(origin, "connection", None), loop.runtime.now()
        round_trip: float = (connection and connection.session.round_trip) or 0.0
        way = delay + loop.answer_seconds() + round_trip
        needed = 1.25 * mean + 4 * deviation + way + MARGIN * timeout
        if is_late := due - now < min(needed, 0.9 * timeout):
            self.until = max(self.until, now + timeout)
            refuse(loop, record, origin, deadline)
        return is_late

    def measure(
        self,
        loop: Loop,
        record: Record,
        origin: Origin,
        deadline: float,
        age: float = 0.0,
    ) -> Callable[[], None]:
        """Return the function that has to be called when the turn of a call has ended."""
        due, timeout = stated(loop, record, origin, deadline)
        event, began = _handler_of(loop, record), loop.runtime.now() - age
        patience = loop.runtime.patience.get(_group(loop, record, origin, timeout))

        def end() -> None:
            now, is_awaited = loop.runtime.now(), not is_given_up(record)
            if patience is not None and is_awaited:
                patience.note_awaited(now - (due - timeout), now)
            mean, deviation = self._turns.get(event, (0.0, 0.0))
            # A single slow turn must not refuse all calls.
            took = min(now - began, max(4 * mean, self.missed / 10))
            if is_awaited or took > mean:  # otherwise it may have been cancelled
                mean = mean or took
                deviation += (abs(took - mean) - deviation) / 8
                self._turns[event] = mean + (took - mean) / 8, deviation

        return end


class CallQueue(Protocol):
    """Where calls wait: a mailbox or a pool."""

    overload: Overload | None

    @property
    def queue(self) -> Sized:
        """The waiting messages."""


def note_miss(
    queue: CallQueue, loop: Loop, record: Record, origin: Origin, deadline: float
) -> None:
    """Begin to time handlers, since a call has expired or was given up while others wait."""
    if queue.queue and (seconds := waited(loop, record, origin, deadline)) > 0:
        queue.overload = queue.overload or Overload()
        queue.overload.note_miss(seconds, loop.runtime.now())


def sheds(
    queue: CallQueue,
    loop: Loop,
    record: Record,
    origin: Origin,
    deadline: float,
    delay: float = 0.0,
) -> bool:
    """Refuse a dequeued call if it would be late while others wait; return True if refused.

    `delay` is the number of seconds until the call's handler could begin.
    """
    if (overload := queue.overload) is None or loop.runtime.now() > overload.until:
        queue.overload = None
        return False
    return bool(queue.queue) and overload.refuses(loop, record, origin, deadline, delay)
