"""`cluster.members`: the members of a cluster over HTTP, their states and URLs.

A node becomes a member when it contacts this node, or when its heartbeat counter
increases (`core.heartbeats`). It is not enough that other nodes mention it. The URL of
a member comes from its own published state.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final

from clusterkit.cluster.readiness import ENDING, STATUS
from clusterkit.core.replica import Summary
from clusterkit.errors import ConfigError, DecodeError, NotInRing
from clusterkit.events import MemberBack, MemberDown, MemberLeft, MemberUp
from clusterkit.frozen import frozen
from clusterkit.httpcluster.node_url import read_url
from clusterkit.httpcluster.transport import WITHIN
from clusterkit.structured_logging import LogThrottle, log

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Callable, Container, Mapping

    from clusterkit.cluster.state.replicas import StateStore
    from clusterkit.core.heartbeats import Beat, Heartbeats
    from clusterkit.events import Event
    from clusterkit.httpcluster.url_allowlist import UrlAllowlist
    from clusterkit.runtime.thread_guard import ThreadGuard

logger = logging.getLogger("clusterkit.http")

MAX_NODES: Final = 1_000
"""Nodes in one cluster over HTTP. Each request has the heartbeat counters of all of
them."""

MAX_INTERVAL: Final = 3600.0
"""Longest `interval`, in seconds. Members that are silent for a day are forgotten."""

PLACE: Final = "_http"
"""Key in a node's published state with its URL, its interval, and whether it is a
monitor."""


@frozen
class HttpMember:
    """A member of a cluster over HTTP, as one node sees it.

    Attributes:
        id: Name of the member.
        url: Its URL, as it publishes it; "" while that is unknown.
        monitor: Whether other nodes prefer it as a gossip partner.
        state: `alive`, `dead` or `left`.
        incarnation: Number of its current run; higher after each restart.
        phi: Suspicion level of the failure detector, which grows with the member's
            silence (see `core.phi`). None for this node itself.
        since: Seconds since it entered that state.
    """

    id: str
    url: str
    monitor: bool
    state: str
    incarnation: int
    phi: float | None
    since: float

    def place(self) -> dict[str, Any]:
        """Return the fields that describe its location in `GET /list`."""
        return {"url": self.url, "monitor": self.monitor}


class HttpMembers:
    """The members of the cluster, as this node sees them.

    All methods return this node first, and the others in the order of their names.

    Args:
        heartbeats: The heartbeat counters of all nodes.
        store: The published state of all nodes.
        notify: Publishes an event.
        now: Returns the time in seconds, from a clock that never goes back.
        forget_after: Seconds after which a dead member is forgotten.
        allowlist: Decides which URLs may be dialled.
        refused: Counts refused information by reason: `contested`, `counters`, `url`,
            `url_taken`, `not_allowed`.
        thread: Checks that methods are called in the node's thread.
    """

    def __init__(
        self,
        heartbeats: Heartbeats,
        store: StateStore,
        notify: Callable[[Event], None],
        now: Callable[[], float],
        forget_after: float,
        allowlist: UrlAllowlist,
        refused: Counter[str],
        thread: ThreadGuard,
    ) -> None:
        self._heartbeats = heartbeats
        self._store = store
        self._notify = notify
        self._now = now
        self._began = now()
        self._forget_after = forget_after
        self._allowlist = allowlist
        self._refused = refused
        self._thread = thread
        self._throttle = LogThrottle(now)
        self._shown: dict[str, tuple[str, int]] = {}  # state and incarnation
        self._places: dict[str, tuple[str, bool]] = {}
        self._ending: set[str] = set()
        store.follow(self._on_write)

    def __repr__(self) -> str:
        return f"<HttpMembers {self._shown}>"

    def all(self) -> tuple[HttpMember, ...]:
        """Return every member, this node included.

        Raises:
            ClusterError: It was called from another thread than the node's.
        """
        self._thread.require()
        return tuple(map(self._member, self.names()))

    def names(self) -> tuple[str, ...]:
        """Return the names of all members, this node first."""
        return (self._heartbeats.name, *sorted(self._heartbeats))

    def state(self, name: str) -> str:
        """Return the state of a member: `alive`, `dead` or `left`.

        Args:
            name: Name of the member.

        Raises:
            NotInRing: There is no member with this name.
        """
        if not self.is_member(name):
            raise NotInRing(f"{name!r} is not a member of the cluster")
        if name in self._ending:
            return "left"
        mine = name == self._heartbeats.name
        return "alive" if mine or self._heartbeats.is_alive(name) else "dead"

    def alive(self) -> tuple[str, ...]:
        """Return the names of the members that are alive."""
        return tuple(name for name in self.names() if self.state(name) == "alive")

    def returning(self) -> list[str]:
        """Return the dead members that may be alive again, as other nodes say."""
        return list(filter(self.is_member, self._heartbeats.returning(self._now())))

    def overdue(self) -> list[str]:
        """Return the members that are alive, but have been silent for too long."""
        silent = self._heartbeats.overdue(self._now())
        return [name for name in silent if name not in self._ending]

    def is_member(self, name: str) -> bool:
        """Return whether a node has been seen alive, and has not been forgotten."""
        return self._heartbeats.is_member(name)

    def url(self, name: str) -> str | None:
        """Return the URL of a member; None if it is unknown or must not be dialled."""
        place = self._places.get(name)
        return place[0] if place and self.may_dial(place[0]) else None

    def may_dial(self, url: str) -> bool:
        """Return whether this node may dial a URL, given in its normal form."""
        return self._allowlist.admits(url)

    def check_url(self, name: str, url: str) -> None:
        """Log a warning if another node publishes the same URL as this one.

        Then the URL is probably that of a load balancer, which sends requests for one
        of the nodes to the other.
        """
        mine = self._heartbeats.name
        if name != mine and self._places.get(mine, ("", False))[0] == url:
            remedy = "give each node its own URL, not that of a load balancer"
            self._refuse("url_taken", peer=name, url=url, remedy=remedy)

    def is_monitor(self, name: str) -> bool:
        """Return whether a member is a monitor."""
        return self._places.get(name, ("", False))[1]

    def _member(self, name: str) -> HttpMember:
        now, life = self._now(), self._heartbeats.life(name)
        url, monitor = self._places.get(name, ("", False))
        return HttpMember(
            name,
            url,
            monitor,
            self.state(name),
            self._store.known.own.incarnation
            if life is None
            else self._heartbeats.incarnation(name),
            None if life is None else life.arrivals.phi(now),
            now - (self._began if life is None else life.since),
        )

    # Changes in the published state of members.

    def _on_write(self, name: str, key: str) -> None:
        """Take note of a new URL or status that a member has published."""
        if key == PLACE:
            self._note_place(name)
            self._heartbeats.set_interval(name, self._read_interval(name), self._now())
        elif key == STATUS:
            ending = self._published(name, STATUS) == ENDING
            (self._ending.add if ending else self._ending.discard)(name)
            if name in self._shown:
                self._show(name)

    def _note_place(self, name: str) -> None:
        self._places.pop(name, None)
        place = self._read_place(name)
        if place is not None:
            self._places[name] = place
            self.check_url(name, place[0])
            if not self._allowlist.admits(place[0]):
                remedy = "add its host to allow="
                self._refuse("not_allowed", peer=name, url=place[0], remedy=remedy)

    def _read_place(self, name: str) -> tuple[str, bool] | None:
        place = self._published(name, PLACE)
        if place is None:
            return None
        try:
            return read_url(place["url"]), place["monitor"] is True
        except (ConfigError, TypeError, KeyError, IndexError) as error:
            self._refuse("url", peer=name, error=error)
            return None

    def _read_interval(self, name: str) -> float:
        """Return a member's interval; 0 if it is not valid."""
        place = self._published(name, PLACE)
        interval = place.get("interval") if isinstance(place, dict) else None
        if isinstance(interval, float) and 0 < interval <= MAX_INTERVAL:
            return interval
        return 0.0

    def _published(self, name: str, key: str) -> Any:
        try:
            return self._store.value(name, key, None)
        except DecodeError:  # from a later version; the store has logged it
            return None

    # Heartbeats.

    def receive(self, beats: Mapping[str, Beat], by: str) -> None:
        """Merge the heartbeat counters that a peer has sent.

        Args:
            beats: The counters, by node.
            by: Name of the peer.
        """
        contested, refused = self._heartbeats.contested, self._heartbeats.refused
        if by in beats and self._heartbeats.contact(by, beats[by], self._now()):
            self._show(by)
        for name in self._heartbeats.merge(beats, by, self._now()):
            self._show(name)
        if self._heartbeats.contested > contested:
            self._refuse("contested", peer=by)
        if self._heartbeats.refused > refused:
            self._refuse("counters", peer=by)
        self._agree_on_incarnation()

    def beat(self) -> None:
        """Increase this node's own counter, which shows that it is alive."""
        self._agree_on_incarnation()
        self._heartbeats.beat()

    def _agree_on_incarnation(self) -> None:
        """Use the same incarnation for the published state and the counter.

        Peers may remember a higher one from an earlier run of this node. Then either of
        the two has been raised above it, and the other follows here.
        """
        own, beat = self._store.known.own, self._heartbeats.own
        if beat.incarnation > own.incarnation:
            claimed = Summary(beat.incarnation, 0, 0)
            self._store.defend({self._heartbeats.name: claimed})
        self._heartbeats.begin(self._store.known.own.incarnation)

    def refresh(self, asked: Container[str]) -> None:
        """Detect dead members, forget old ones, and publish the changes.

        Args:
            asked: Overdue members that get the time to answer a request.
        """
        now = self._now()
        self._heartbeats.judge(now, asked, WITHIN)
        self._heartbeats.forget(now, self._forget_after)
        for name in [n for n in self._shown if not self.is_member(n)]:
            log(logger, logging.INFO, "member_forgotten", peer=name)
            del self._shown[name]
        self._store.keep_to_members()
        for name in list(self._heartbeats):
            self._show(name)

    def beats_for(self, peer: str) -> Mapping[str, Beat]:
        """Return the heartbeat counters to send to a peer."""
        return self._heartbeats.counters_for(peer)

    def oversleep(self, seconds: float) -> None:
        """Do not count a pause of this node itself as silence of the others."""
        self._heartbeats.oversleep(seconds, self._now())

    def _show(self, name: str) -> None:
        """Publish and log the state of a member, if it has changed."""
        state, life = self.state(name), self._heartbeats.life(name)
        incarnation = 0 if life is None else life.incarnation
        before, earlier = self._shown.get(name, (None, incarnation))
        self._shown[name] = state, incarnation
        if state == before == "alive" and incarnation != earlier:
            self._publish(MemberDown(name))  # it has restarted before it was missed
        elif state == before:
            return
        if state == "alive":
            self._publish(MemberUp(name) if before is None else MemberBack(name))
        elif before is not None:
            self._publish(MemberLeft(name) if state == "left" else MemberDown(name))

    def _publish(self, event: Event) -> None:
        level = logging.WARNING if isinstance(event, MemberDown) else logging.INFO
        kind = type(event).__name__.removeprefix("Member").lower()
        log(logger, level, f"member_{kind}", peer=getattr(event, "peer", None))
        self._notify(event)

    def _refuse(self, reason: str, **fields: object) -> None:
        self._refused[reason] += 1
        due = self._throttle.due(reason, str(fields.get("peer")))
        if due is not None:
            log(logger, logging.WARNING, f"http_{reason}", **fields, **due)
