"""Helpers of the simulations: start rings, wait for conditions, collect events."""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio

from clusterkit import GenServer, call, cast
from clusterkit.testing.sim import PORT
from tests import waiting

SOON = 3.0
"""Virtual seconds within which all members know of a change. It is sent to some at
once, and members compare their hashes every second."""


class Collector(GenServer):
    """Keeps the items that it is sent."""

    def __init__(self):
        self.items = []

    @cast
    async def add(self, item):
        self.items.append(item)

    @call
    async def all(self):
        return self.items


class Listed:
    """A source of addresses that reports a fixed list every second."""

    name = "listed"

    def __init__(self, *addresses):
        self.addresses = addresses

    async def run(self, found, node):
        while True:
            for address in self.addresses:
                found(address)
            await node.refresh(1.0)


def at(name, port=PORT):
    """Return the address of a node on the host of the same name."""
    return f"{name}@{name}:{port}"


def members(node):
    return "".join(sorted(node.ring.weights()))


async def form(sim, names, **options):
    """Start nodes and let them meet in one ring; return them in order.

    They have no seeds, so that a restarted node can find the ring only by other means.
    """
    first, *rest = nodes = [await sim.start(name, **options) for name in names]
    for node in rest:
        await node.meet(first.address)
    await sim.converged()
    assert members(first) == "".join(sorted(names))
    return nodes


async def form_at_once(sim, names, **options):
    """Form a ring as `form` does, but by one insert; a large ring costs half as much."""
    first, *rest = nodes = [await sim.start(name, **options) for name in names]
    await first.gossip.minsert([node.address for node in rest])
    await sim.converged()
    assert {members(node) for node in nodes} == {"".join(sorted(names))}
    return nodes


async def until(condition, seconds=10.0):
    """Wait as `waiting.until` does, but for ten seconds only."""
    return await waiting.until(condition, seconds)


async def quiet(sim):
    """Wait until gossip has spread all changes."""
    await sim.converged()
    await trio.sleep(SOON)
    await sim.converged()


@asynccontextmanager
async def listening(node, *kinds):
    """Collect a node's events of these kinds in a list."""
    received = []

    async def listen(*, task_status):
        async with node.events(*kinds) as events:
            task_status.started()
            async for event in events:
                received.append(event)

    async with trio.open_nursery() as nursery:
        await nursery.start(listen)
        yield received
        nursery.cancel_scope.cancel()


def links(node):
    """Return the names of the peers with a live connection to this node."""
    return "".join(s.peer for s in node.kernel.links() if s.state == "up")


def causes(received):
    """Return the causes of collected `RingChanged` events."""
    return [event.cause for event in received]


def agree(nodes, count):
    """Return whether all nodes see the same `count` masters, and these agree."""
    seen = {node.masters.all() for node in nodes}
    masters = {node.name for node in nodes if node.masters.is_master}
    return (
        len(seen) == 1
        and {e.name for e in next(iter(seen))} == masters
        and len(masters) == count
    )
