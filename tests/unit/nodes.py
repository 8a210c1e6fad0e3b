"""Real nodes in one process, in virtual time, on a network in memory.

Virtual time skips all waiting. A test that would never end fails after ten virtual
minutes.
"""

from __future__ import annotations

import functools
from contextlib import asynccontextmanager
from random import Random

import trio
from trio.testing import MockClock

from clusterkit import Config, create_cluster
from clusterkit.cluster.platform import Platform
from clusterkit.net.timer import ScopeTimer
from clusterkit.testing import MemoryDisk, MemoryNetwork
from clusterkit.testing.pipe import Courier
from clusterkit.testing.virtual_clock import VirtualClock, fast_sleeps

LIMIT = 600.0


def _clock():
    """Return the simulator's clock, which costs less than trio's `MockClock`.

    Links keep the timer that they have in production. `jump(seconds)` lets time pass as
    if the loop were blocked.
    """

    def jump(seconds):
        clock._now += seconds
        clock._wake()

    clock = VirtualClock(Courier())  # `fast_sleeps` would ignore a subclass
    clock.timer, clock.jump = ScopeTimer, jump
    return clock


def virtual(test, clock=_clock):
    """Run an async test in virtual time, which does not wait for real I/O."""

    async def limited(args, kwargs):
        with trio.fail_after(LIMIT):
            await test(*args, **kwargs)

    @functools.wraps(test)
    def run(*args, **kwargs):
        with fast_sleeps():
            trio.run(limited, args, kwargs, clock=clock())

    return run


def virtual_with_io(test):
    """Run an async test in virtual time, which polls real sockets before it moves."""
    return virtual(test, lambda: MockClock(autojump_threshold=0))


async def in_place(function, *args):
    await trio.lowlevel.checkpoint()
    return function(*args)


def platform_on(network, name, **options):
    return Platform(
        transport=network.host(name),
        rng=Random(f"{name}, {network.statistics()}"),  # differs after a restart
        disk=MemoryDisk(Random(name)),
        wall_clock=lambda: 1_700_000_000.0 + trio.current_time(),
        run_blocking=in_place,
        watchdog=False,
        **options,
    )


def abandon(node):
    """End a node as if its process had been killed: no Bye, no drain."""
    node._ending.cut()


@asynccontextmanager
async def on_network(
    network, host, *, name_=None, copy_local=False, config=None, **options
):
    """A node on a host of the network, with the host's name or `name_`."""
    options = {"cookie": "test", "config": Config(**(config or {}))} | options
    platform = platform_on(network, host, copy_local=copy_local)
    name = name_ or host
    async with create_cluster(name, host, 7022, platform=platform, **options) as node:
        yield node


@asynccontextmanager
async def alone(**options):
    """A single node, `a`."""
    async with on_network(MemoryNetwork(Random(0)), "a", **options) as node:
        yield node


@asynccontextmanager
async def pair(*, connected=True, **options):
    """Two nodes, `a` and `b`; `a` is connected to `b`, or only knows its address.

    The options apply to both nodes, `actors` only to `b`.
    """
    network = MemoryNetwork(Random(0))
    actors = options.pop("actors", None)
    async with (
        on_network(network, "b", actors=actors, **options) as b,
        on_network(network, "a", **options) as a,
    ):
        a.network = network
        a.kernel.set_address(b.info)
        if connected:
            await a.kernel.connect(b.address)
        yield a, b


async def cut_off(a):
    """Cut `a` of a `pair` off from `b`, and wait until both have noticed."""
    a.network.partition({"a"}, {"b"})
    a.network.cut("a", "b")
    await trio.sleep(0.1)


@asynccontextmanager
async def hearing(node, *kinds):
    """Collect the node's events in a list."""
    heard = []

    async def listen(events):
        async for event in events:
            heard.append(event)

    async with node.events(*kinds) as events, trio.open_nursery() as nursery:
        nursery.start_soon(listen, events)
        yield heard
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()


def statistics_of(node, name):
    """Return the statistics of an actor; None if there is no actor of this name."""
    found = [a for a in node.statistics().actors if a.name == name]
    return found[0] if found else None


def link_of(node):
    """Return the statistics of a node's only link."""
    (link,) = node.kernel.links()
    return link
