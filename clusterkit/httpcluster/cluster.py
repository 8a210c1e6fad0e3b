"""`HttpCluster`, the object that `create_http_cluster` yields, and its `state`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar, overload

import trio

from clusterkit.cluster.state.keys import StateKeys
from clusterkit.events import Event
from clusterkit.names import Duration, check_timeout
from clusterkit.node.signals import in_foreground

if TYPE_CHECKING:
    from collections import Counter

    from clusterkit.cluster.cookies.keyring import Keyring
    from clusterkit.cluster.event_bus import EventBus, Events
    from clusterkit.cluster.gossip.background import Background
    from clusterkit.cluster.readiness import Phase, Readiness
    from clusterkit.cluster.shutdown_once import Shutdown
    from clusterkit.cluster.state.replicas import StateStore
    from clusterkit.httpcluster.members import HttpMembers
    from clusterkit.httpcluster.server import GossipServer
    from clusterkit.httpcluster.transport import Response
    from clusterkit.runtime.thread_guard import ThreadGuard

E = TypeVar("E", bound=Event)

DRAIN: Final = 10.0
"""Time limit of a shutdown by `drain` or by the end of the block, in seconds."""


class HttpState(StateKeys):
    """Published keys of all members; used like `ClusterNode.state`.

    Guarantees:
        As for `NodeState`. Only a node itself writes its keys. The other members see
        its writes in order. When a node restarts, its earlier keys are gone.

    Args:
        name: Name of the node.
        store: Keeps the keys of all members.
        thread: Checks that methods are called in the node's thread.
        members: The members of the cluster.
    """

    def __init__(
        self, name: str, store: StateStore, thread: ThreadGuard, members: HttpMembers
    ) -> None:
        super().__init__(name, store, thread)
        self._members = members

    def __repr__(self) -> str:
        return f"<HttpState {self._store!r}>"

    def peers(self) -> tuple[str, ...]:
        """Return the names of the members, this node first.

        A member is left out once it has been dead for `forget_after`.
        """
        return self._members.names()


class HttpCluster:
    """A running node of a cluster over HTTP; `create_http_cluster` yields it.

    Attributes:
        name: Name of the node.
        url: URL at which other nodes reach it.
        state: Keys that each member publishes about itself.
        members: The members, their states and URLs.
        cookies: The cookies of this node; they can be replaced while it runs.
        refused: Requests and information that this node did not accept, counted by
            reason: those in `wire.http_verifier.Refused`, and `answer`, `failed`,
            `nonsense`, `body`, `overloaded`, `url`, `url_taken`, `not_allowed`,
            `contested`, `counters`.
    """

    def __init__(
        self,
        name: str,
        url: str,
        state: HttpState,
        members: HttpMembers,
        cookies: Keyring,
        refused: Counter[str],
        *,
        readiness: Readiness,
        server: GossipServer,
        background: Background,
        event_bus: EventBus,
        ending: Shutdown,
        thread: ThreadGuard,
        nursery: trio.Nursery,
    ) -> None:
        self.name = name
        self.url = url
        self.state = state
        self.members = members
        self.cookies = cookies
        self.refused = refused
        self._readiness = readiness
        self._server = server
        self._background = background
        self._event_bus = event_bus
        self._ending = ending
        self._thread = thread
        self._nursery = nursery

    def __repr__(self) -> str:
        return f"<HttpCluster {self.name} {self.url}>"

    @property
    def is_ready(self) -> bool:
        """Whether the node should be given work: it is online and not shutting down."""
        return self._readiness.is_ready and not self._ending.over

    @property
    def phase(self) -> Phase:
        """Stage of the node's life: `running`, `ending` or `ended`."""
        return "ended" if self._ending.over else self._readiness.phase

    @overload
    def events(self) -> Events[Event]: ...
    @overload
    def events(self, *kinds: type[E]) -> Events[E]: ...
    def events(self, *kinds: type[Event]) -> Events[Event]:
        """Subscribe to events of this node; see `ClusterNode.events`.

        A node over HTTP publishes `MemberUp`, `MemberDown`, `MemberLeft`, `MemberBack`,
        `StateUpdated` and `StateDeleted`.
        """
        return self._event_bus.events(*kinds)

    def set_online(self, online: bool) -> None:  # noqa: FBT001 - as it reads best
        """Take the node offline, so that it gets no new work, or online again.

        An offline node announces that with `_status` in its state, and still gossips.

        Args:
            online: Whether the node should be given work.
        """
        self._thread.require()
        self._readiness.set_online(online=online)

    async def serve_forever(
        self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Wait for SIGTERM, SIGINT or `drain`, then shut the node down.

        It must run in the main thread; see `ClusterNode.serve_forever`. If your web
        server handles signals itself, you do not need this method: leave the block when
        the server stops.
        """
        await in_foreground(
            self._ending,
            partial(self.shutdown, timeout=DRAIN),
            self.cookies.reload_or_log,
            lambda: None,
            task_status,
        )

    async def shutdown(self, *, timeout: Duration = DRAIN) -> None:
        """Announce the shutdown to monitors and some other members, and stop gossip.

        The end of the `create_http_cluster` block does the same. A second call waits
        for the first one to finish.

        Args:
            timeout: Seconds for the announcement.

        Raises:
            ConfigError: The timeout is not a number of seconds.

        Cancellation:
            Stops at the current step. The next call takes the remaining steps.
        """
        timeout = check_timeout(timeout)
        deadline = trio.current_time() + timeout
        await self._ending.run(partial(self._end, deadline))

    async def _end(self, deadline: float) -> None:
        await self._readiness.end(deadline)
        self._background.stop()

    def drain(self) -> None:
        """Begin a `shutdown` without waiting for it; `serve_forever` returns then."""
        self._thread.require()
        if not self._ending.over:
            self._nursery.start_soon(self.shutdown)

    def gossip(self, body: bytes, source: str | None) -> Response:
        """Return the response to a gossip request of another node; `web.app` calls it.

        Args:
            body: Body of the request.
            source: Address of the sender, for the log.
        """
        return self._server.answer(body, source)
