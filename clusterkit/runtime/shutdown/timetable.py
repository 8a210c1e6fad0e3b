"""The timetable of a shutdown: each deadline, in the order in which the node meets them.

It reads no clock. Its fractions are tuning parameters. The seconds in the comments are those
of the package's timeline: `drain_timeout` is 10 s, and the actors begin to stop at 9 s.
"""

from __future__ import annotations

from math import inf
from typing import Final

STOPPED_BY: Final = 1.5
"""The longest shutdown apart from the rescue of states, as a multiple of `drain_timeout`."""

LAST_WRITES: Final = 0.25
"""Share of `drain_timeout` that the writes to a store get after the shutdown."""

RING_SHARE: Final = 0.25
"""Share of a shutdown's `seconds` for meetings and hooks, and again for leaving the ring."""

MAIN_SHARE: Final = 0.8
"""Share of the time left that the actors get to stop, and then the last entities. Concurrent
handlers get the same share of the actors' time; the rest is for `terminate`."""


def halfway(now: float, until: float) -> float:
    """Return the deadline of a step that leaves half of the time to the later ones."""
    return (now + until) / 2


def left(now: float, until: float) -> float:
    """Return the seconds until a deadline; 0 if it has passed."""
    return max(0.0, until - now)


class StopTimetable:
    """The deadlines of one shutdown.

    Args:
        began: When the shutdown began, postponed by the wait for tasks.
        usual: The node's `drain_timeout`, or less if tasks have taken overtime.
        timeout: Seconds for the whole shutdown, if the program gives them.

    Attributes:
        seconds: That timeout, or else `drain_timeout`.
        announced_by: Neighbours have acknowledged that the node ends.
        watches_at: A handler or `init` that runs from this time until `finished_by` is overdue.
        returns_at: Jobs are cancelled, and the backlogs from peers go back. Others can do
            that work, and the work that has begun here needs the rest of the time.
        finished_by: The actors begin to stop, even with work. So if one actor's handler hangs,
            the others can still run a quick `terminate` within `drain_timeout`.
        quiet_by: The waits for quiescence end.
        due_at: `seconds` have passed. A node that has stopped its actors early waits only
            until then for peers that are away.
        stopped_by: The links close at the latest.
        hurries_at: Actors give up concurrent handlers and promises, to run `terminate`.
        cuts_at: The actors that still run are cut.
        delay: Seconds by which `hurries_at`, `cuts_at` and the end are put off. A stop that
            begins early has time to spare, and gives it to work that does finish.
    """

    def __init__(self, began: float, usual: float, timeout: float | None) -> None:
        self.seconds = usual if timeout is None else timeout
        longest = usual * STOPPED_BY if timeout is None else timeout
        self.announced_by = began + self.seconds * 0.1  # 1 s
        self.returns_at = began + longest * 0.75 / STOPPED_BY  # 7.5 s
        self.finished_by = self.quiet_by = began + longest * 0.9 / STOPPED_BY  # 9 s
        self.watches_at = halfway(began, self.finished_by)  # 4.5 s
        self.due_at = began + self.seconds  # 10 s
        self.stopped_by = began + longest  # 15 s
        self.hurries_at = self.cuts_at = self._ends_at = inf  # until `begin_stop`
        self.delay = self._spare = self._given_back = 0.0
        self._is_given = timeout is not None

    # FINISHING

    def moved_by(self, now: float) -> float:
        """Return the deadline for the handlers of channels to end, and for entities to move."""
        return max(self.returns_at, halfway(now, self.finished_by))

    def met_by(self, now: float) -> float:
        """Return the deadline for the ring's meetings and hooks."""
        return min(now + self.seconds * RING_SHARE, halfway(now, self.stopped_by))

    # QUIETING

    def urgent_at(self, closed_at: float) -> float:
        """Return when handlers behind the door stop waiting for another node's restart.

        The casts queued behind those handlers need the rest of the time, even if that node
        never returns.
        """
        return min(closed_at + self.seconds * 0.2, self.returns_at)  # 2 s

    def stalls_at(self, advanced_at: float) -> float:
        """Return when work that has not advanced since a time is `STALLED`."""
        return advanced_at + self.seconds * 0.35  # 3.5 s later

    # STOPPING

    def kept_entities_by(self, now: float) -> float:
        """Return the deadline for stopping the entities that no other host takes."""
        return halfway(now, self.stopped_by)

    def begin_stop(self, now: float) -> None:
        """Set the deadlines of the actors. Waits for quiescence get half of their time."""
        self._ends_at = end = min(self.stopped_by, now + self.seconds)  # 15 s
        self.cuts_at = now + left(now, end) * MAIN_SHARE  # 13.8 s
        self.hurries_at = now + left(now, self.cuts_at) * MAIN_SHARE  # 12.84 s
        self.quiet_by = min(self.quiet_by, halfway(now, self.cuts_at))
        self._spare = self.stopped_by - end if self.stopped_by > end else 0.0

    def note_wait(self, began: float, now: float) -> None:
        """Add the duration of a wait for quiescence to `delay`, as far as time is spare."""
        self.delay = min(self.delay + now - began, self._spare)

    def children_at(self, now: float, until: float) -> float:
        """Return when the children of a supervisor stop, although it still has work."""
        return halfway(now, until)

    def notice_ends(self, now: float, until: float) -> float:
        """Return until when the next actor waits for one that is asked to stop now.

        All are asked by `until`: that is `hurries_at`, or the limit of their supervisor.
        """
        return halfway(now, until + self.delay)

    def note_stop(self, began: float, now: float, until: float) -> None:
        """Give the time of an actor that has stopped within its notice to the later ones.

        Apart from the waits for quiescence, the notices still end by `finished_by`.
        """
        most = self.finished_by - until - self._given_back
        if self._spare and (seconds := min(now - began, most)) > 0:
            self._given_back += seconds
            self.quiet_by += seconds
            self.delay = min(self.delay + seconds, self._spare)

    def extend_for_terminate(self, now: float, ends: float) -> float:
        """Return a notice's new end: `terminate` has until `returns_at`, if time is spare."""
        if not (self._spare and now < self.returns_at):
            return ends
        self.delay = self._spare
        return max(ends, self.returns_at)

    def end_stop(self, now: float) -> float:
        """Add the final `delay` to the end; return the deadline of the last entities."""
        self._ends_at += self.delay
        return now + left(now, self._ends_at) * MAIN_SHARE

    def rescued_by(self, now: float) -> float:
        """Return the deadline for keeping the states of entities whose handlers still run.

        Only a timeout that the program has given is worth more than those states.
        """
        return halfway(now, self._ends_at) if self._is_given else inf

    def note_rescue(self, began: float, now: float) -> None:
        """Put the end off if the rescue of states has taken over half of the time left."""
        self._ends_at = max(self._ends_at, now + left(began, self._ends_at) / 2)

    # LEAVING

    def delivered_by(self, now: float) -> float:
        """Return when the node leaves the ring, although peers still lack casts."""
        return halfway(now, self._ends_at)

    def seconds_to_leave(self, now: float) -> float:
        """Return how long leaving the ring may take."""
        return min(self.seconds * RING_SHARE, left(now, self._ends_at) / 2)

    def seconds_to_send(self, now: float) -> float:
        """Return how long the links may send, and wait for peers that are away."""
        return left(now, max(self.due_at, self.delivered_by(now)))
