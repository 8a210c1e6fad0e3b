"""`AioNode`: a `ClusterNode` for asyncio tasks."""

from __future__ import annotations

import asyncio
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, overload

from clusterkit.actors.grant import TTL
from clusterkit.actors.server import GenServer
from clusterkit.aio import by_need, facades
from clusterkit.aio.bridge import Bridge
from clusterkit.aio.messaging import AioMessaging
from clusterkit.aio.signals import signals_to
from clusterkit.blocking.bridge import Bridge as BlockingBridge
from clusterkit.blocking.node import BlockingNode
from clusterkit.bridge.facades import LocksFacade, NodeFacade
from clusterkit.bridge.foreground import Foreground
from clusterkit.bridge.requests import RunAsync
from clusterkit.node.node import ClusterNode

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from datetime import time, timedelta, tzinfo

    from clusterkit.actors.grant import JobRun
    from clusterkit.actors.ref import ActorRef
    from clusterkit.aio.locks import AioJob, AioLock
    from clusterkit.aio.store import AioStore
    from clusterkit.locks.terms import LockOptions
    from clusterkit.names import Duration

P = ParamSpec("P")
S = TypeVar("S", bound=GenServer)


class AioNode(AioMessaging[ClusterNode], NodeFacade[Bridge], LocksFacade["AioLock"]):
    """A running node, for asyncio; `clusterkit.aio.create_cluster` yields it.

    It has the methods and properties of `ClusterNode`. Every method is awaited except
    `ref`, `entity`, `proxy`, `events`, `stream`, `lock`, `semaphore` and `store.table`.
    Iterate over `keys`, `values` and `items` of the store with `async for`. Arguments and
    results are copied, as between nodes. Hooks, such as the handler of `channels.join`,
    run in the program's loop.

    `cast_nowait` of a reference needs `run_in="loop"`. Otherwise await
    `node.cast_nowait`.

    Cancellation:
        A cancelled task does not wait for the node's thread, except in `start`, which
        stops the actor first. Otherwise as for `ClusterNode`.

    Args:
        bridge: The bridge to the node's thread.

    Attributes:
        kernel: Links to other nodes.
        gossip: The ring.
        state: Keys that each member publishes about itself.
        members: Which members are alive.
        services: Services that members offer, and those that this node needs.
        masters: Which members are masters.
        channels: Publish and subscribe among the members.
        cookies: The cookies of this node.
        discovery: Addresses that this node has found.
    """

    def __init__(self, bridge: Bridge) -> None:
        super().__init__(bridge)
        self.gossip = facades.AioGossip(bridge, lambda node: node.gossip)
        self.state = facades.AioState(bridge, lambda node: node.state)
        self.members = facades.AioMembers(bridge, lambda node: node.members)
        self.services = facades.AioServices(bridge, lambda node: node.services)
        self.masters = facades.AioMasters(bridge, lambda node: node.masters)
        self.channels = facades.AioChannels(bridge, lambda node: node.channels)
        self.discovery = facades.AioDiscovery(bridge, lambda node: node.discovery)

    @cached_property
    def store(self) -> AioStore:
        """Values and tables that outlive the nodes."""
        return by_need.store.AioStore(self._bridge, lambda node: node.store)

    def _new_lock(self, options: LockOptions) -> AioLock:
        return by_need.locks.AioLock(self._bridge, options)

    async def once(
        self,
        name: str,
        task: Callable[[JobRun], Awaitable[object]],
        *,
        every: str | time | float | timedelta | None = None,
        zone: str | tzinfo | None = None,
        ttl: Duration = TTL,
        attempts: int = 3,
        time_limit: Duration | None = None,
    ) -> AioJob:
        """Take part in a job, whose task runs in this loop; see `ClusterNode.once`."""
        start = partial(by_need.locks.start_job, self._bridge, name, task)
        schedule = {"every": every, "zone": zone}
        return await start(
            ttl=ttl, attempts=attempts, time_limit=time_limit, **schedule
        )

    @overload
    async def start(self, name: str | None, server: S, /) -> ActorRef[S]: ...
    @overload
    async def start(
        self,
        name: str | None,
        factory: Callable[P, S],
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> ActorRef[S]: ...
    async def start(
        self, name: str | None, server: Any, /, *args: Any, **kwargs: Any
    ) -> ActorRef[Any]:
        """Start an actor; see `ClusterNode.start`.

        Its `init` sees the context variables of this task. The arguments are not copied, so
        you can pass a connection pool.

        Cancellation:
            Stops the actor, and frees its name.
        """
        node = self._target
        starting = RunAsync(partial(node.start, name, server, *args, **kwargs))
        ref: ActorRef[Any] = await self._bridge.execute(
            starting, undo=lambda ref: node.stop(ref.name)
        )
        return ref

    async def serve_forever(self) -> None:
        """Wait for SIGTERM or SIGINT, then shut the node down.

        See `ClusterNode.serve_forever`. Do not use it under a web server, which handles
        signals itself.

        Raises:
            SystemExit: A second signal came during the shutdown.
            RuntimeError, ValueError: This is not the main thread.

        Cancellation:
            Restores the program's signal handlers. The node runs on.
        """
        loop = self._bridge.callbacks().loop
        # It turns a signal into a shutdown, and its request `over` ends with that.
        foreground = Foreground(self._bridge.thread, loop.call_later)
        with signals_to(foreground.on_signal, loop):
            await self._bridge.execute(foreground.over)
            await asyncio.sleep(foreground.time_to_linger())
        foreground.check()

    @cached_property
    def blocking(self) -> BlockingNode:
        """The same node for plain threads, such as those of `def` views in FastAPI."""
        return BlockingNode(BlockingBridge(self._bridge.thread))
