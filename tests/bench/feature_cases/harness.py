"""Lets one function be a case for all interfaces, and times its operation."""

import asyncio
import gc
import inspect
import math
import resource
import threading
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import trio
from measure import SCALE

import clusterkit
from clusterkit import GenServer, Stream, aio, blocking, call, cast, stream

LIBRARY = ("trio", "loop", "thread", "blocking")
INTERFACES = (*LIBRARY, "cli")
ACTORS = ("trio", "loop")
"""The interfaces for work within actors. On the others, actors run as on `trio`."""

NODE = {"port": 0, "cookie": "the cookie of the table of features"}
PATIENCE = 120
ROUNDS, ROUND_SECONDS = 4, 0.025 * SCALE


@dataclass(frozen=True)
class Goal:
    """Bounds the figure for the large input, as a multiple of another figure.

    Args:
        versus: `small` for the small input, `trio` for that interface, `floor`, or a case.
        must: What each release has to keep; None if there is only an aim.
        aim: What we would like.
        on: The interfaces for which it holds.
        has_small: Whether it bounds the figure for the small input, too.
    """

    versus: str
    must: float | None
    aim: float
    on: tuple[str, ...] = INTERFACES
    has_small: bool = False


FLAT = (Goal("small", 2, 1.2),)
"""For an operation whose job does not grow with the input."""


@dataclass(frozen=True)
class Case:
    """One row of the table for each interface.

    Args:
        name: Its name on the command line.
        run: Takes a `Bench` and a size, and ends with `Bench.time`.
        sizes: The small and the large input.
        unit: What the sizes count.
        on: The interfaces; none for a floor.
        floor: The name of a case in `floors.py`.
        peers: The number of nodes in another process, or `size`.
        goals: Its required ratios.
    """

    name: str
    run: Callable
    sizes: tuple[int, ...]
    unit: str = ""
    on: tuple[str, ...] = LIBRARY
    floor: str = ""
    peers: int | str = 0
    goals: tuple[Goal, ...] = ()


CASES: dict[str, Case] = {}


def case(name, *sizes, **fields):
    """Declare a function as a case; the arguments are those of `Case`."""

    def declare(run):
        CASES[name] = Case(name, run, sizes or (1,), **fields)
        return run

    return declare


def rows(count):
    """Return dicts that take about 100 bytes each as JSON."""
    row = {"count": 2, "price": 19.99, "note": "n" * 42}
    return [{"sku": f"sku-{number:06}"} | row for number in range(count)]


async def done(value):
    """Return a method's result, whether this interface awaits that method or not."""
    return await value if inspect.isawaitable(value) else value


@asynccontextmanager
async def entered(block):
    if hasattr(block, "__aenter__"):
        async with block as value:
            yield value
    else:
        with block as value:
            yield value


async def visit(make, *args, **kwargs):
    """Enter the block that a function returns, and leave it."""
    async with entered(make(*args, **kwargs)):
        pass


async def count_of(items):
    if hasattr(items, "__aiter__"):
        return len([None async for _ in items])
    return len([None for _ in items])


async def next_of(items):
    return await anext(items) if hasattr(items, "__anext__") else next(items)


class Peer(GenServer):
    """The actor on each of the other nodes."""

    @call
    async def echo(self, value: Any) -> Any:
        return value

    @cast
    async def take(self, value: Any) -> None:
        pass

    @call
    def cpu(self) -> float:
        return time.process_time()

    @stream
    async def repeat(self, value: Any, count: int) -> AsyncIterator[Any]:
        for _ in range(count):
            yield value

    @stream
    async def swallow(self, incoming: Stream) -> int:
        return await count_of(incoming)

    @call
    async def announce(self, count: int, rooms: int) -> None:
        for number in range(count):
            await self.node.channels.send(f"room.{number % rooms}", number)


class Bench:
    """The program of one figure.

    Attributes:
        base: The module with the base classes for the case's actors.
        node: The program's node, after `start`.
        peer: The first `Peer`, whose process counts in the figure; None without one.
    """

    def __init__(self, interface, folder, address, peers, report):
        self.interface, self.folder = interface, folder
        self.base = aio if interface == "loop" else clusterkit
        self.node = self.peer = None
        self._address, self._peers, self._report = address, peers, report
        self._is_trio = interface in {"trio", "cli"}
        self._stack = AsyncExitStack()
        self._left, self._wake = math.inf, None

    def run(self, function, size):
        async def main():
            async with self._stack:
                await function(self, size)

        if self._is_trio:
            trio.run(main)
        elif self.interface == "blocking":
            next(main().__await__(), None)  # nothing in it suspends
        else:
            asyncio.run(main())

    def create(self, *entities, has_store=False):
        """Return the block of a new node."""
        store = self.folder / "store.db" if entities or has_store else None
        create = blocking.create_cluster
        if self._is_trio:
            create = clusterkit.create_cluster
        elif self.interface != "blocking":
            create = partial(aio.create_cluster, run_in=self.interface)
        return create("here", entities=entities, store=store, **NODE)

    async def keep(self, block):
        """Enter a block for the rest of the case."""
        return await self._stack.enter_async_context(entered(block))

    async def start(self, *entities, has_store=False):
        """Start the program's node, and let it meet the others."""
        self.node = node = await self.keep(self.create(*entities, has_store=has_store))
        if self._peers:
            await done(node.meet(self._address, timeout=PATIENCE))
            while len(await done(node.members.alive())) <= self._peers:
                await self.sleep(0.05)
            await self.sleep(self._peers > 1)  # for the gossip to settle
            self.peer = node.ref(Peer, "peer", at="peer0").within(PATIENCE)
        return node

    async def actor(self, cls):
        """Start the node with one actor; return its reference."""
        node = await self.start()
        return (await done(node.start("actor", cls))).within(PATIENCE)

    async def entity(self, cls):
        """Start the node as a host; return the reference of one entity."""
        return (await self.start(cls)).entity(cls, "one").within(PATIENCE)

    async def sleep(self, seconds):
        sleep = time.sleep if self.interface == "blocking" else asyncio.sleep
        await done((trio.sleep if self._is_trio else sleep)(seconds))

    async def together(self, count, function):
        """Run `function(number)` in so many tasks at once."""
        if self._is_trio:
            async with trio.open_nursery() as nursery:
                for number in range(count):
                    nursery.start_soon(function, number)
        else:
            await asyncio.gather(*map(function, range(count)))

    def tick(self, *_):
        """Count one handled message, in the thread of its handler."""
        self._left -= 1
        if not self._left:
            self._wake()

    async def ticks(self, count, function, *args):
        """Call a function, and wait for so many calls of `tick`."""
        if self._is_trio or self.interface == "blocking":
            event = trio.Event() if self._is_trio else threading.Event()
            self._wake = event.set
        else:
            event, loop = asyncio.Event(), asyncio.get_running_loop()
            self._wake = partial(loop.call_soon_threadsafe, event.set)
        self._left = count
        await done(function(*args))
        await done(event.wait())

    async def _cpu(self):
        peers = await done(self.peer.call(Peer.cpu)) if self.peer else 0
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        return time.process_time() + commands.ru_utime + commands.ru_stime + peers

    async def _seconds(self, operation, repeats):
        began = await self._cpu()
        for _ in range(repeats):
            await done(operation())
        return await self._cpu() - began

    async def time(self, *call, per=1, before=None, rounds=ROUNDS):
        """Report the figure, which ends the process.

        Args:
            call: A function, and its arguments.
            per: The number of operations in one call.
            before: A function that prepares each call, and is not timed.
            rounds: How often to measure. A round repeats the call for `ROUND_SECONDS`, unless
                there is only one round, or a `before`.
        """
        gc.freeze()  # as `cluster-cli run` does
        figures, repeats = [], 1
        while len(figures) < rounds:
            if before:
                await done(before())
            seconds = await self._seconds(partial(*call), repeats)
            if before or rounds == 1 or seconds >= ROUND_SECONDS:
                figures.append(seconds / repeats)
            else:
                repeats = math.ceil(1.2 * repeats * ROUND_SECONDS / max(seconds, 1e-5))
        self._report(min(figures) / per * 1e6)
