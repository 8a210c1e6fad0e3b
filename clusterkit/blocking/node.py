"""`BlockingNode`: a `ClusterNode` for any thread."""

from __future__ import annotations

from functools import cached_property, partial
from time import sleep
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, overload

from clusterkit.actors.grant import TTL
from clusterkit.actors.server import GenServer
from clusterkit.blocking import by_need, facades
from clusterkit.blocking.bridge import Bridge
from clusterkit.blocking.messaging import BlockingMessaging
from clusterkit.blocking.ref import BlockingRef
from clusterkit.blocking.setups import decorated, includes_start, sets_up, undoes
from clusterkit.bridge.facades import LocksFacade, NodeFacade
from clusterkit.bridge.foreground import Foreground, handling_signals
from clusterkit.bridge.requests import RunAsync
from clusterkit.node.messaging import runtime_of
from clusterkit.node.node import ClusterNode

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import time, timedelta, tzinfo

    from clusterkit.actors.grant import JobRun
    from clusterkit.blocking.locks import BlockingJob, BlockingLock
    from clusterkit.blocking.store import BlockingStore
    from clusterkit.locks.terms import LockOptions
    from clusterkit.names import Duration


P = ParamSpec("P")
S = TypeVar("S", bound=GenServer)


@decorated(
    meet=sets_up("meeting"),
    pause=sets_up("pause"),
    resume=undoes("pause"),
    stop=undoes("pause"),
    set_online=sets_up("online", by=0),
    set_online_durably=sets_up("online", by=0),
)
@decorated(meet=includes_start)
class BlockingNode(
    BlockingMessaging[ClusterNode], NodeFacade[Bridge], LocksFacade["BlockingLock"]
):
    """A running node, for any thread; `clusterkit.blocking.create_cluster` yields it.

    It has the methods and properties of `ClusterNode`, and each method blocks until it
    is done. Arguments and results are copied, as between nodes. Ctrl-C interrupts a
    method as a cancellation does on trio.

    Write `with` and `for` in place of `async with` and `async for`. Hooks, such as the
    handler of `channels.join`, run in a thread. A reference is a `BlockingRef`; its
    `to_send()` returns the `ActorRef` for a message. Type checkers see the proxy of a
    `Counter` as a `type[Counter]`, so that `counter.add(5)` has the type of the answer.

    A cast does not wait for the node's thread if there is room and the node has no
    outgoing middleware. It still raises `NoSuchActor` and `MailboxFull`, and later calls
    do not overtake it.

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
        self.gossip = facades.BlockingGossip(bridge, lambda node: node.gossip)
        self.state = facades.BlockingState(bridge, lambda node: node.state)
        self.members = facades.BlockingMembers(bridge, lambda node: node.members)
        self.services = facades.BlockingServices(bridge, lambda node: node.services)
        self.masters = facades.BlockingMasters(bridge, lambda node: node.masters)
        self.channels = facades.BlockingChannels(bridge, lambda node: node.channels)
        self.discovery = facades.BlockingDiscovery(bridge, lambda node: node.discovery)

    @cached_property
    def store(self) -> BlockingStore:
        """Values and tables that outlive the nodes."""
        return by_need.store.BlockingStore(self._bridge, lambda at: at.store)

    def _new_lock(self, options: LockOptions) -> BlockingLock:
        return by_need.locks.BlockingLock(self._bridge, options)

    def once(
        self,
        name: str,
        task: Callable[[JobRun], object],
        *,
        every: str | time | float | timedelta | None = None,
        zone: str | tzinfo | None = None,
        ttl: Duration = TTL,
        attempts: int = 3,
        time_limit: Duration | None = None,
    ) -> BlockingJob:
        """Take part in a job, whose task runs in a thread; see `ClusterNode.once`.

        The task is a function without `async`. A thread cannot be cancelled, so
        `JobRun.check` raises `LockLost` where an async task would be cancelled. The thread
        holds the job's lock until the task returns, even after its `time_limit`. `sys.exit`
        ends only the current attempt, and the exit status 0 counts as a success.

        An actor's marked method runs from its mailbox instead, and must not block.
        """
        start = partial(by_need.locks.start_job, self._bridge, name, task)
        schedule = {"every": every, "zone": zone}
        return start(ttl=ttl, attempts=attempts, time_limit=time_limit, **schedule)

    @overload
    def start(self, name: str | None, server: S, /) -> BlockingRef[S]: ...
    @overload
    def start(
        self,
        name: str | None,
        factory: Callable[P, S],
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> BlockingRef[S]: ...
    def start(
        self, name: str | None, server: Any, /, *args: Any, **kwargs: Any
    ) -> BlockingRef[Any]:
        """Start an actor in the node's thread; see `ClusterNode.start`.

        Its `init` sees the context variables of the caller. The arguments are not copied,
        so you can pass a connection pool. Ctrl-C stops the actor.
        """
        node, setups = self._target, self._bridge.setups
        if setups is not None and name and setups.inherited(("actor", name)):
            self.stop(name)
        name = self._start(name, server, args, kwargs)
        if setups is not None:
            again = partial(self._start_again, name, server, args, kwargs)
            setups.add(("actor", name), again, node, lambda at: _runs(at, name))
        return BlockingRef(self._bridge, name, None)

    def _start(self, name: str | None, server: Any, args: Any, kwargs: Any) -> str:
        node = self._target
        starting = RunAsync(partial(node.start, name, server, *args, **kwargs))
        ref = self._bridge.execute(starting, undo=lambda ref: node.stop(ref.name))
        return str(ref.name)

    def _start_again(self, *how: Any) -> ClusterNode:
        self._start(*how)
        return self._target

    def serve_forever(self) -> None:
        """Wait for SIGTERM or SIGINT, then shut the node down.

        See `ClusterNode.serve_forever`. Do not use it under a web server, which handles
        signals itself.

        Raises:
            SystemExit: A second signal came during the shutdown.
            ValueError: This is not the main thread.
        """
        foreground = Foreground(self._bridge.thread)
        with handling_signals(foreground.on_signal):
            self._bridge.execute(foreground.over)
            sleep(foreground.time_to_linger())
        foreground.check()


def _runs(node: ClusterNode, actor: str) -> bool:
    return runtime_of(node).registry.get(actor) is not None
