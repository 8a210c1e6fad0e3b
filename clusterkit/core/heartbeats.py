"""Gossip-style failure detection: nodes raise counters, and all pass them on.

From R. van Renesse, Y. Minsky, M. Hayden, "A Gossip-Style Failure Detection Service",
Middleware 1998. Each node raises its own counter while it runs. Every other node
measures, by its own clock, how long ago it last saw that counter rise. So clocks need
not agree, and no node can be declared dead by another. Phi decides how long is too long
(see `phi`).

The paper leaves five things open:

- A counter belongs to an *incarnation*, which is one run of the node's process.
- A node passes on only the counters of nodes that it considers alive. The first counter
  that it receives for a node from a third party is no sign of life; only a higher one
  is. So an old counter cannot revive a dead node, whichever way it travels.
- After a partition, other nodes may still pass on the last counters of a node that has
  ended meanwhile. They are higher than those known here, but no sign of life. So a node
  that was found dead is alive again when it contacts this node itself, or when its
  counter has kept rising for some time (see `Comeback`).
- A node that receives a higher counter for itself than it has sent continues above
  that. So only the node itself decides what its counter is.
- Nodes may have different intervals. Each is judged by the longer of its own and the
  observer's, and a message from the node itself is a sign of life even without a rise.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.core.phi import PhiAccrual
from clusterkit.core.validation import (
    MAX_INCARNATION,
    check_list,
    check_whole,
    read_by_name,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterator, Mapping

MAX_BEAT: Final = 2**62
"""Highest counter accepted from a peer."""

PAUSE: Final = 5.0
"""Silence that is tolerated beyond the usual one, in multiples of the interval."""

OVERDUE: Final = 0.3
"""Phi from which on a node is overdue: its silence exceeds the usual one and `PAUSE`.
It is dead about three intervals later."""

PROOF: Final = 8.0
"""Time for which the counter of a dead node must keep rising before it counts as alive
without having contacted this node, in multiples of the interval. The last counter of a
node that has ended reaches all others in less."""

LULL: Final = 4.0
"""Longest time between two rises in that time, likewise."""


class Beat(NamedTuple):
    """A node's counter; the greater one is the later."""

    incarnation: int
    number: int


class Comeback:
    """How long the counter of a dead node has been rising again.

    Args:
        interval: Seconds in which a counter is expected to rise.
    """

    __slots__ = ("_began", "_interval", "_last")

    def __init__(self, interval: float) -> None:
        self._interval = interval
        self._began = self._last = -inf

    def __repr__(self) -> str:
        return f"<Comeback since={self._began:g}>"

    def is_under_way(self, now: float) -> bool:
        """Return whether the counter has risen lately."""
        return now - self._last <= LULL * self._interval

    def rise(self, now: float) -> bool:
        """Record a rise; return whether it proves that the node is alive."""
        if not self.is_under_way(now):
            self._began = now
        self._last = now
        return now - self._began >= PROOF * self._interval


class Life:
    """Whether one other node is alive, judged by when its counter rises.

    Attributes:
        incarnation: Incarnation of the node that this is about.
        alive: Whether the node is considered alive.
        since: Time at which that last changed.
        interval: Seconds in which its counter is expected to rise.
        arrivals: Times of its signs of life.
    """

    __slots__ = ("alive", "arrivals", "incarnation", "interval", "since")

    def __init__(self, incarnation: int, now: float, interval: float) -> None:
        self.incarnation = incarnation
        self.alive = True
        self.since = now
        self.expect(interval, now)

    def __repr__(self) -> str:
        return f"<Life {'alive' if self.alive else 'dead'} since={self.since:g}>"

    def expect(self, interval: float, now: float) -> None:
        """Begin a new estimate of the times between its signs of life."""
        self.interval = interval
        self.arrivals = PhiAccrual(
            now, first=interval, min_deviation=interval / 2, pause=PAUSE * interval
        )

    def judge(self, now: float, grace: float) -> bool:
        """Declare the node dead if its silence was too long `grace` seconds ago.

        Returns:
            Whether it was alive until now.
        """
        if not self.alive or not self.arrivals.is_suspect(now - grace):
            return False
        self.alive, self.since = False, now
        return True

    def rise(self, now: float) -> None:
        """Record a sign of life."""
        if not self.alive:
            self.alive, self.since = True, now
        self.arrivals.arrive(now)


class Heartbeats:
    """The counters of all nodes, as one node knows them.

    Args:
        interval: Seconds in which this node's counter rises.
        most: Largest number of other nodes that are remembered.
        latest: Returns the highest incarnation accepted for any node. It has to rise
            with time: a node about which a peer claimed the highest one can then soon
            continue above it.

    Attributes:
        own: This node's counter.
        contested: How often a peer had a higher counter for this node than the node
            itself. The peer remembers an earlier incarnation, or it lies.
        refused: Counters that were not accepted, because there was no room for another
            name, or because their incarnation was too high.
    """

    def __init__(
        self,
        name: str,
        incarnation: int,
        interval: float,
        most: int,
        latest: Callable[[], int] = lambda: MAX_INCARNATION,
    ) -> None:
        self.name = name
        self.own = Beat(incarnation, 0)
        self.contested = self.refused = 0
        self._interval = interval
        self._most = most
        self._latest = latest
        # The highest counter of each node, those updated least recently first.
        self._counters: dict[str, Beat] = {}
        self._lives: dict[str, Life] = {}
        # For each node that was found dead, even if it is forgotten.
        self._comebacks: dict[str, Comeback] = {}

    def __repr__(self) -> str:
        return f"<Heartbeats {self.name} heard={len(self._counters)}>"

    def __iter__(self) -> Iterator[str]:
        """Yield the other nodes that have been alive and are not forgotten."""
        return iter(tuple(self._lives))  # they may change meanwhile

    def life(self, name: str) -> Life | None:
        """Return the liveness of another node, or None if it never was alive here."""
        return self._lives.get(name)

    def incarnation(self, name: str) -> int:
        """Return the highest incarnation received for a node, or 0."""
        return self._counters.get(name, Beat(0, 0)).incarnation

    def is_member(self, name: str) -> bool:
        """Return whether a node is this one, or has been alive and is not forgotten."""
        return name == self.name or name in self._lives

    def is_alive(self, name: str) -> bool:
        """Return whether another node is considered alive."""
        life = self._lives.get(name)
        return life is not None and life.alive

    def returning(self, now: float) -> list[str]:
        """Return the dead nodes that may be alive again, since their counters rise."""
        comebacks = self._comebacks.items()
        return [name for name, comeback in comebacks if comeback.is_under_way(now)]

    def overdue(self, now: float) -> list[str]:
        """Return the live nodes that are dead soon, unless they give a sign of life."""
        return [
            name
            for name, life in self._lives.items()
            if life.alive and life.arrivals.phi(now) > OVERDUE
        ]

    def set_interval(self, name: str, interval: float, now: float) -> None:
        """Note the seconds in which a member says that its counter rises."""
        life, interval = self._lives.get(name), max(interval, self._interval)
        if life is not None and life.interval != interval:
            life.expect(interval, now)

    # This node's counter.

    def beat(self) -> None:
        """Raise this node's counter."""
        self.own = self.own._replace(number=self.own.number + 1)

    def go_above(self, claimed: Beat) -> bool:
        """Raise this node's counter above one that a peer has for it.

        If there is no room above it, nothing changes. That does no harm: counters of
        the last incarnation are accepted only from the node itself.

        Args:
            claimed: The peer's counter for this node.

        Returns:
            Whether this node's counter was lower and has been raised.
        """
        if claimed <= self.own:
            return False
        incarnation, number = claimed
        if number > MAX_BEAT // 2:
            if incarnation == MAX_INCARNATION:
                return False
            incarnation, number = incarnation + 1, 0
        self.own = Beat(incarnation, number + 1)
        return True

    def begin(self, incarnation: int) -> None:
        """Continue in a higher incarnation; ignore a lower one."""
        if incarnation > self.own.incarnation:
            self.own = Beat(incarnation, 1)

    # Exchange with peers.

    def counters_for(self, to: str) -> dict[str, Beat]:
        """Return the counters to send to a peer: those of all nodes that are alive.

        The peer's own counter is always included. So a peer that restarted with a lower
        one, or about which another node lied, learns that it has to continue above it.
        """
        living = {name: self._counters[name] for name in self if self.is_alive(name)}
        if to in self._counters:
            living[to] = self._counters[to]
        return {self.name: self.own, **living}

    def merge(self, claims: Mapping[str, Beat], by: str, now: float) -> list[str]:
        """Merge the counters that a peer sent; return the nodes that became alive.

        Args:
            claims: Counters by node.
            by: The peer. Its own counter is as recent as its request or answer, so it
                is a sign of life even if it is the first one received.
            now: The time, in seconds.
        """
        risen, latest = [], self._latest()
        for name, beat in claims.items():
            if beat.incarnation > latest:
                self.refused += 1
            elif name == self.name:
                self.contested += self.go_above(beat)
            elif beat.incarnation >= MAX_INCARNATION and by != name:
                self.refused += 1
            elif self._take(name, beat, now, first_hand=by == name):
                risen.append(name)
        return risen

    def contact(self, name: str, beat: Beat, now: float) -> bool:
        """Take a node's own counter as a sign of life, if it has not risen.

        Call it before `merge`, which takes a counter that has.

        Returns:
            Whether the node became alive.
        """
        known = self._counters.get(name)
        if known is None or beat > known or beat.incarnation != known.incarnation:
            return False
        return self._rise(name, beat.incarnation, now)

    def _take(self, name: str, beat: Beat, now: float, *, first_hand: bool) -> bool:
        """Merge one counter; return whether its node became alive."""
        before = self._counters.get(name)
        if before is not None and beat <= before:
            return False
        if before is None and not self._make_room():
            self.refused += 1
            return False
        self._counters.pop(name, None)
        self._counters[name] = beat
        if not first_hand:
            comeback = self._comebacks.get(name)
            if before is None or (comeback is not None and not comeback.rise(now)):
                return False  # no sign of life yet
        return self._rise(name, beat.incarnation, now)

    def _rise(self, name: str, incarnation: int, now: float) -> bool:
        """Record a sign of life; return whether the node became alive."""
        was_alive = self.is_alive(name)
        self._comebacks.pop(name, None)
        life = self._lives.get(name)
        # Another incarnation may have another rhythm.
        if life is None or life.incarnation != incarnation:
            since = life.since if life is not None and life.alive else now
            interval = self._interval if life is None else life.interval
            life = self._lives[name] = Life(incarnation, now, interval)
            life.since = since
        life.rise(now)
        return not was_alive

    def _make_room(self) -> bool:
        """Make room for another name; return whether there is some.

        If all places are taken, the dead node that was updated least recently is
        forgotten. Otherwise names that change with each start, or that a peer made up,
        would keep all others out.
        """
        if len(self._counters) < self._most:
            return True
        idle = next((name for name in self._counters if not self.is_alive(name)), None)
        if idle is None:
            return False
        del self._counters[idle]
        self._lives.pop(idle, None)
        self._comebacks.pop(idle, None)
        return True

    # Silent nodes.

    def judge(
        self, now: float, asked: Container[str] = (), grace: float = 0.0
    ) -> list[str]:
        """Return the nodes that have just been found dead.

        Args:
            now: The time, in seconds.
            asked: Overdue nodes whose answer to a request may still come.
            grace: Seconds by which these may be silent longer.
        """
        dead = []
        for name, life in self._lives.items():
            if life.judge(now, grace if name in asked else 0.0):
                dead.append(name)
                self._comebacks[name] = Comeback(life.interval)
        return dead

    def forget(self, now: float, after: float) -> list[str]:
        """Forget nodes that have been dead for `after` seconds; return their names.

        Their last counters are kept as long as there is room, so that an old one does
        not revive them.
        """
        gone = [
            name
            for name, life in self._lives.items()
            if not life.alive and now - life.since >= after
        ]
        for name in gone:
            del self._lives[name]
        return gone

    def oversleep(self, seconds: float, now: float) -> None:
        """Ignore a time in which this node did not run; see `PhiAccrual.oversleep`."""
        for life in self._lives.values():
            life.arrivals.oversleep(seconds, now)


def read_beats(value: object, most: int) -> dict[str, Beat]:
    """Return counters by node, checked; the inverse of `plain_beats`.

    Args:
        value: The counters as a peer sent them.
        most: Largest number of nodes allowed.

    Raises:
        ValueError: The value is malformed or has more than `most` nodes.
    """
    return read_by_name(value, _read_beat, most, "counters")


def _read_beat(value: object) -> Beat:
    incarnation, number = check_list(value, 2, "a counter")
    return Beat(
        check_whole(incarnation, "an incarnation", MAX_INCARNATION),
        check_whole(number, "a count", MAX_BEAT),
    )


def plain_beats(beats: Mapping[str, Beat]) -> dict[str, list[int]]:
    """Return counters as lists, to be sent."""
    return {name: list(beat) for name, beat in beats.items()}
