"""The contact of a client: a connection to one of the nodes that the program gave.

The client learns from this node who the members are, and gets events and messages of
channels through it. When the node goes, another given node takes its place.

While none of the given nodes is connected, the client gets the list of members from any
other member, the *stand-in*. It also uses a stand-in if the connected node is cut off by a
partition, and no given node is on a better side. The *source* is the node whose list of
members the client uses: the connected node, or the stand-in.
"""

from __future__ import annotations

import logging
from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.client.partition import choose_side
from clusterkit.client.view import read_members
from clusterkit.cluster.reserved_names import CLIENTS
from clusterkit.core.backoff import Backoff
from clusterkit.errors import ClusterError, NodeDown
from clusterkit.stalls import AwakeTimeout
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Sequence

    from clusterkit.actors.stream import OpenStream
    from clusterkit.client.view import ClusterView, MemberSnapshot
    from clusterkit.names import NodeInfo
    from clusterkit.runtime.runtime import Runtime


logger = logging.getLogger("clusterkit.client")

STAGGER: Final = 0.2
"""Seconds after which the next node is dialled, too, while the first has not answered.
All at once would make each client a client of the nearest node."""

AFTER_LEAVING: Final = 1.0
"""Seconds for which the other nodes come first after the client has left one, because
that one shuts down, is cut off, was removed, or is alone in its ring."""

RECHECK: Final = 10.0
"""Seconds between two searches for a stand-in, or for a better side of a partition."""

SETTLE: Final = 0.5
"""Seconds for which the members must not change before sides are compared. When a
partition heals, each side briefly accepts the other's report that its own members are
dead."""

LONGEST_PAUSE: Final = 300.0
"""Most seconds between two comparisons of sides. The pauses double from `RETRY`, so a
cluster whose members have really died costs next to nothing."""

STAND_INS: Final = 3
"""Members that are dialled at a time to find a stand-in, for `RECHECK` seconds."""

RETRY: Final = 1.0
"""Seconds before a subscription that the node has refused is requested again."""

REMOVED: Final = "{} was removed from its ring: let it meet a member, or stop it"


class Contact:
    """Keeps a connection to one of several nodes.

    Attributes:
        node: The name of the connected node; None without one.
        failures: Why nodes were not reached, by name.
        on_change: Called when `node` has changed, before any message uses it.
    """

    def __init__(
        self, nodes: Sequence[NodeInfo], runtime: Runtime, view: ClusterView
    ) -> None:
        self.node: str | None = None
        self.failures: dict[str, ClusterError] = {}
        self.on_change: Callable[[], None] = lambda: None
        self._nodes = nodes
        self._runtime = runtime
        self._view = view
        self._lost_at = trio.current_time()
        self._hurried_at = -inf
        self._pauses = trio.lowlevel.ParkingLot()
        self._generation = 0
        self._left: str | None = None
        self._changed = trio.lowlevel.ParkingLot()
        self._subscriptions: dict[trio.CancelScope, None] = {}
        self._seen: MemberSnapshot | None = None  # from the connected node
        self._source: tuple[str, MemberSnapshot] | None = None
        self._better: NodeInfo | None = None  # a node on a better side than the source
        # The given nodes that were removed (True), or are alone and host nothing (False).
        self._outside: dict[str, bool] = {}
        self._is_trusted = False  # whether to trust a source that is alone
        self._failed_tries = trio.lowlevel.ParkingLot()
        self._checking = trio.CancelScope()
        self._following = trio.CancelScope()
        self._standing_in = trio.CancelScope()
        self._scope = trio.CancelScope()

    def __repr__(self) -> str:
        return f"<Contact {self.node or 'none'}>"

    def wake(self) -> None:
        """Have the tasks that wait for a node check it again."""
        self._changed.unpark_all()

    def hurry(self) -> None:
        """Dial the nodes that were not reached now, since a message needs one."""
        if self._pauses:
            self._hurried_at = trio.current_time()
            self._pauses.unpark_all()

    def note_failed_try(self) -> None:
        """Compare the sides of a possible partition soon, since a try has failed."""
        self._failed_tries.unpark_all()

    async def run(self) -> None:
        """Keep a connection to one of the nodes, until cancelled."""
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._run)
                nursery.start_soon(self._check_source)
                nursery.start_soon(self._keep_stand_in)

    def stop(self) -> None:
        """Disconnect, and end all subscriptions; calls go on."""
        self._scope.cancel()
        self._set(None)

    async def _run(self) -> None:
        config, rng = self._runtime.config, self._runtime.kernel.rng
        backoff = Backoff(config.backoff_first, RETRY, inf, RETRY)
        while True:
            order = rng.sample(self._nodes, len(self._nodes))
            order.sort(key=lambda node: (node != self._better, self._is_removed(node)))
            name = await self._first_up(order)
            try:
                await self._follow(name)
            except ClusterError as error:
                log(logger, logging.INFO, "contact_lost", peer=name, error=error)
            else:
                self._left = name
            if self.node is not None:
                self._set(None)
                backoff.reset()
            await trio.sleep(backoff.next_pause(0.0, rng))

    async def connected(self, timeout: float = inf) -> str:
        """Return the name of the connected node; wait for one if there is none.

        Args:
            timeout: Seconds to wait at most.

        Raises:
            NodeDown: There is none, and has been none for `down_after` seconds, or
                `timeout` has passed. Nothing was sent.
        """
        if self._scope.cancel_called:
            raise self.error()
        self.hurry()
        config = self._runtime.config
        give_up = max(
            self._lost_at + config.down_after, self._hurried_at + config.dial_timeout
        )
        now = trio.current_time()
        with trio.move_on_at(now + timeout), AwakeTimeout(give_up - now):
            while self.node is None:
                await self._changed.park()
        if self.node is None:
            raise self.error()
        return self.node

    def error(self) -> NodeDown:
        """Return the error for a message that needs a node, when there is none."""
        if self._scope.cancel_called:
            return NodeDown("this client has ended", outcome="not sent")
        why = [str(error) for error in self.failures.values()]
        why += [REMOVED.format(n) for n, removed in self._outside.items() if removed]
        names = ", ".join(map(str, self._nodes))
        text = f"none of the nodes {names} is connected"
        return NodeDown("; ".join([text, *why]), outcome="not sent")

    async def first_answer(self) -> None:
        """Wait for the first node, but not longer than `down_after`.

        Raises:
            LinkError: Each node has refused this client; the error is that of the
                first one.
        """
        with AwakeTimeout(self._runtime.config.down_after):
            while self.node is None:
                refusals = [self.failures.get(node.id) for node in self._nodes]
                if all(r is not None and not isinstance(r, NodeDown) for r in refusals):
                    raise refusals[0] or self.error()
                await self._changed.park()

    async def keep(self, use: Callable[[str], Awaitable[object]]) -> None:
        """Run `use` with the connected node, and again with each later one.

        It is cancelled when the node goes, and repeated if it fails or returns.

        Args:
            use: An async function of the node's name.
        """
        while True:
            while self.node is None:
                await self._changed.park()
            node, number = self.node, self._generation
            try:
                with trio.CancelScope() as scope:
                    self._subscriptions[scope] = None
                    try:
                        await use(node)
                    finally:
                        del self._subscriptions[scope]
            except ClusterError as error:
                if self._generation == number and self.node is not None:
                    fields = {"peer": node, "error": error}
                    log(logger, logging.WARNING, "subscription_failed", **fields)
            if self._generation == number:
                with trio.move_on_after(RETRY):
                    while self._generation == number:
                        await self._changed.park()

    async def _first_up(self, order: Sequence[NodeInfo]) -> str:
        """Dial nodes one after the other until one is connected; return its name."""
        found: list[str] = []
        async with trio.open_nursery() as nursery:

            async def dial(node: NodeInfo, pause: float) -> None:
                await trio.sleep(pause)
                await self._dial(node)
                found.append(node.id)
                nursery.cancel_scope.cancel()

            for place, node in enumerate(order):
                is_late = node.id == self._left or self._is_removed(node)
                late = AFTER_LEAVING if is_late else 0.0
                nursery.start_soon(dial, node, place * STAGGER + late)
        return found[0]

    def _is_removed(self, node: NodeInfo) -> bool:
        return self._outside.get(node.id, False)

    async def _dial(self, node: NodeInfo) -> None:
        """Dial one node until it is connected."""
        kernel, config = self._runtime.kernel, self._runtime.config
        backoff = Backoff(
            config.backoff_first,
            config.backoff_cap,
            config.backoff_patience,
            config.backoff_long_cap,
        )
        began = trio.current_time()
        while (error := await self._connect(node)) is not None:
            if node in self._nodes:
                self._note_failure(node, error)
            pause = backoff.next_pause(trio.current_time() - began, kernel.rng)
            with trio.move_on_after(pause):
                if not isinstance(error, NodeDown):  # a refusal would only be repeated
                    await trio.sleep_forever()
                await self._pauses.park()
        self.failures.pop(node.id, None)

    async def _connect(self, node: NodeInfo) -> ClusterError | None:
        """Connect to a node; return why if that fails."""
        try:
            link = await self._runtime.kernel.connect(node)
        except ClusterError as error:
            return error
        link.pinned = False  # it stays open as long as streams and calls need it
        return None

    def _note_failure(self, node: NodeInfo, error: ClusterError) -> None:
        if repr(error) != repr(self.failures.get(node.id)):
            fields = {"peer": node.id, "address": node.address, "error": error}
            log(logger, logging.WARNING, "not_connected", **fields)
        self.failures[node.id] = error
        self.wake()

    def _tables(self, name: str) -> OpenStream[object]:
        return self._runtime.stream(name, CLIENTS, "members", (), {}, inf)

    async def _follow(self, name: str) -> None:
        """Follow the members as one node sees them; return if it shuts down or is refused."""
        with trio.CancelScope() as self._following:
            async with self._tables(name) as tables:
                async for table in tables:
                    if not self._may_use(name, seen := read_members(table)):
                        return
                    self._take(name, seen)

    def _may_use(self, name: str, seen: MemberSnapshot) -> bool:
        """Return False for a removed node, unless no given node leads to other hosts.

        A removed node would run second copies of the cluster's entities.
        """
        self._outside.pop(name, None)
        if seen.is_removed or (seen.is_alone and not seen.hosts):
            self._outside[name] = seen.is_removed
        return not seen.is_removed or all(n.id in self._outside for n in self._nodes)

    def _take(self, name: str, seen: MemberSnapshot) -> None:
        """Take the members that the connected node has sent."""
        self._seen = seen
        if self.node is None or self._better is None or self._better.id in seen.present:
            self._return_to(name, seen)
        self._set(name)

    def _return_to(self, name: str, seen: MemberSnapshot) -> None:
        """Make the connected node the source, in place of any stand-in."""
        self._better = None
        self._standing_in.cancel()
        self._learn(name, seen)

    def _learn(self, name: str, seen: MemberSnapshot) -> None:
        """Take over the members as the source sees them.

        A node that is alone may have left the ring, or been removed from it. So its list is
        used only when no other node knows more members.
        """
        if self._source == (name, seen):
            return
        self._source = name, seen
        self._is_trusted = seen.is_alone and (self._is_trusted or self._is_only(name))
        if not seen.is_alone or self._is_trusted or not self._view.ring.number_nodes():
            self._view.update(seen)
        self._checking.cancel()
        self.wake()

    async def _check_source(self) -> None:
        """Leave a source that is cut off or outside the ring, if another node is not."""
        while True:
            with trio.CancelScope() as self._checking:
                self._runtime.router.cut_off = None
                if self._source is not None:
                    name, seen = self._source
                    while seen.dead or (seen.is_alone and not self._is_only(name)):
                        self._move_to(await self._find_better(name, seen))
                        await trio.sleep(RETRY)  # it may fail before it sends a list
                await trio.sleep_forever()

    def _is_only(self, name: str) -> bool:
        return all(node.id == name for node in self._nodes)

    async def _find_better(self, name: str, seen: MemberSnapshot) -> NodeInfo:
        """Return a node on a better side than the source, as soon as one answers."""
        runtime, pause = self._runtime, RETRY
        text = f"{name} reaches neither the store nor most members"
        cut_off = NodeDown(f"{text}, and this client finds no better node", "not sent")
        await trio.sleep(0.0 if seen.is_alone else SETTLE)
        while True:
            others = [*self._nodes, *self._stand_ins(seen.dead)]
            choice = await choose_side(runtime, name, seen, others, self._ask)
            await trio.lowlevel.checkpoint()  # the source may have changed meanwhile
            if choice.better is not None:
                fields = {"peer": name, "better": choice.better.id}
                log(logger, logging.INFO, "contact_left", **fields)
                return choice.better
            runtime.router.cut_off = cut_off if choice.is_cut_off else None
            self._is_trusted = seen.is_alone
            self._view.update(seen)
            pause = min(2 * pause, RECHECK if choice.is_cut_off else LONGEST_PAUSE)
            with trio.move_on_after(pause):
                await trio.sleep(RETRY)
                await self._failed_tries.park()

    def _move_to(self, node: NodeInfo) -> None:
        """Make a node the source: as the connected node if it is given, else as stand-in."""
        self._better = node
        self._standing_in.cancel()
        if node.id != self.node and node in self._nodes:
            self._following.cancel()
            self.hurry()
        elif node.id == self.node and self._seen is not None:
            self._return_to(node.id, self._seen)
        self.wake()

    async def _ask(self, node: NodeInfo) -> MemberSnapshot | None:
        """Return the members as a node sees them; None if it does not answer in time."""
        with AwakeTimeout(self._runtime.config.down_after):
            try:
                if await self._connect(node) is None:
                    async with self._tables(node.id) as tables:
                        return read_members(await anext(tables))
            except (ClusterError, StopAsyncIteration) as error:
                log(logger, logging.DEBUG, "not_asked", peer=node.id, error=error)
        return None

    async def _keep_stand_in(self) -> None:
        """Follow the members through one of them while no given node can send them.

        Otherwise the client could not learn where keys and given nodes have moved.
        """
        while True:
            with trio.CancelScope() as self._standing_in:
                if self._better is not None and self._better not in self._nodes:
                    await self._follow_stand_in(self._better.id)
                elif self.node is not None or not self._stand_ins():
                    await self._changed.park()
                else:
                    await trio.sleep(STAGGER * len(self._nodes))  # these come first
                    with trio.move_on_after(RECHECK) as search:
                        name = await self._first_up(self._stand_ins())
                        search.deadline = inf
                        await self._follow_stand_in(name)

    def _stand_ins(self, first: Collection[str] = ()) -> list[NodeInfo]:
        """Return some members that were not given: `first`, then those that seem alive."""
        view, given = self._view, {node.id for node in self._nodes}
        others = [node for node in view.ring.nodes() if node.id not in given]
        self._runtime.kernel.rng.shuffle(others)
        others.sort(key=lambda node: (node.id not in first, node.id in view.absent))
        return others[:STAND_INS]

    async def _follow_stand_in(self, name: str) -> None:
        try:
            async with self._tables(name) as tables:
                async for table in tables:
                    if not self._standing_in.cancel_called:
                        self._learn(name, read_members(table))
        except ClusterError as error:
            log(logger, logging.DEBUG, "not_asked", peer=name, error=error)
        await trio.lowlevel.checkpoint()  # another source may have replaced it
        self._better = None
        if self.node is not None and self._seen is not None:
            self._learn(self.node, self._seen)
        else:
            self._drop_source()

    def _drop_source(self) -> None:
        self._source, self._is_trusted = None, False
        self._checking.cancel()

    def _set(self, node: str | None) -> None:
        """Note which node is connected; cancel the subscriptions at the previous one."""
        if node == self.node:
            return
        self.node = node
        if node is None:
            self._drop_source()
            self._lost_at = trio.current_time()
            for scope in self._subscriptions:
                scope.cancel()
        else:
            self._generation += 1
            self._left = None
            log(logger, logging.INFO, "contact", peer=node)
        self.on_change()
        self.wake()
