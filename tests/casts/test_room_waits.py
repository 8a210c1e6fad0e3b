"""`busy_wait` limits a receiver's standstill, and a cycle of waits does not block."""

from __future__ import annotations

import asyncio

import pytest
import trio

from clusterkit import Config, GenServer, aio, call, cast
from clusterkit.errors import MailboxFull

from .scenes import once, relay, restart, restarts, sink, two_nodes, until

PLACES = pytest.mark.parametrize("place", ["a", "b"])


async def spread(sim, place, first, second, **options):
    """Start two actors: the first on a, and the second there or on b."""
    on_a, on_b = {"first": first}, {}
    (on_a if place == "a" else on_b)["second"] = second
    return await two_nodes(sim, on_a, on_b, **options)


@PLACES
@once
async def test_a_handler_waits_for_as_long_as_its_receiver_works(sim, place):
    done, config = [], Config(window_records=4)
    first, second = relay(f"second@{place}"), sink(done, 4.5, size=8)
    a, _ = await spread(sim, place, first, second, config=config)
    for n in range(24):
        await a.cast("first", "put", n)
        await trio.sleep(0.01)
    await until(lambda: len(done) == 24)
    assert done == list(range(24))
    assert (restarts(a), a.statistics().busy) == (0, {})


@PLACES
@once
async def test_a_handler_gives_up_on_a_receiver_that_stands_still(sim, place):
    waited = []

    class First(GenServer):
        @cast
        async def flood(self):
            while not waited:
                began = sim.now
                try:
                    await self.node.cast(f"second@{place}", "put", 0)
                except MailboxFull:
                    waited.append(sim.now - began)
                await trio.sleep(0.01)

    a, _ = await spread(sim, place, First, sink([], 1000, size=2))
    await a.cast("first", "flood")
    await until(lambda: waited)
    assert waited == [pytest.approx(Config().busy_wait)]


@PLACES
@once
async def test_other_code_waits_for_busy_wait_and_then_exceeds_the_limit(sim, place):
    done, waits = [], []
    a, _ = await spread(sim, place, GenServer, sink(done, 2, size=16))
    for n in range(24):
        began = sim.now
        await a.cast(f"second@{place}", "put", n)
        waits.append(sim.now - began)
        await trio.sleep(0.01)
    await until(lambda: len(done) == 24)
    assert done == list(range(24))
    assert max(waits) == pytest.approx(Config().busy_wait, abs=0.3)


@PLACES
@once
async def test_two_actors_that_fill_each_other_go_on(sim, place):
    done = []

    def player(other):
        class Player(GenServer):
            mailbox = 2

            @cast
            async def put(self, laps):
                await trio.sleep(0.01)
                for _ in range(3 if laps else 0):
                    await self.node.cast(other, "put", laps - 1)
                done.append(laps)

        return Player

    a, b = await spread(sim, place, player(f"second@{place}"), player("first@a"))
    await a.cast("first", "put", 4)
    await until(lambda: len(done) == 1 + 3 + 9 + 27 + 81)
    assert restarts(a) + restarts(b) == 0


@PLACES
@once
async def test_an_actor_may_exceed_the_mailbox_of_one_that_calls_it(sim, place):
    done = []

    class Boss(GenServer):
        @cast
        async def deal(self):
            for n in range(12):
                await self.node.cast(f"second@{place}", "put", n)
                await trio.sleep(0.01)

        @call
        async def report(self, n):
            done.append(n)

    class Worker(GenServer):
        mailbox = 2

        @cast
        async def put(self, n):
            await self.node.call("first@a", "report", n)

    a, b = await spread(sim, place, Boss, Worker)
    await a.cast("first", "deal")
    await until(lambda: len(done) == 12)
    assert done == list(range(12))
    assert restarts(a) + restarts(b) == 0


@once
async def test_a_long_ring_of_full_actors_goes_on(sim):
    done, size = [], 100

    def link(n):
        class Link(GenServer):
            mailbox = 1

            @cast
            async def put(self, left):
                await trio.sleep(0.01)
                if left:
                    await self.node.cast(f"n{(n + 1) % size}", "put", left - 1)
                else:
                    done.append(n)

        return Link

    a = await sim.start("a", actors={f"n{n}": link(n) for n in range(size)})
    for _ in range(2):
        for n in range(size):
            await a.cast(f"n{n}", "put", 2)
    await until(lambda: len(done) == 2 * size)
    assert restarts(a) == 0


@pytest.mark.parametrize("disk", [True, False])
@once
async def test_a_cast_handler_waits_out_a_restart_with_a_full_outbox(sim, disk):
    done, config = [], Config(outbox_messages=4)
    actors = {"relay": relay("sink@b")}, {"sink": sink(done)}
    a, _ = await two_nodes(sim, *actors, disk=disk, config=config)
    await sim.stop("b")
    for n in range(20):
        await a.cast("relay", "put", n)
    await trio.sleep(8)
    await sim.restart("b")
    await until(lambda: len(done) == 20)
    assert (done, restarts(a)) == (list(range(20)), 0)


@once
async def test_a_handler_waits_for_an_actor_that_starts_late(sim):
    done, config = [], Config(window_records=4)
    a, _ = await two_nodes(sim, {"relay": relay("sink@b")}, disk=True, config=config)
    b = await restart(sim, "b")
    await sim.converged()
    for n in range(20):
        await a.cast("relay", "put", n)
        await trio.sleep(0.01)
    await trio.sleep(12)
    await b.start("sink", sink(done))
    await until(lambda: len(done) == 20)
    assert (done, restarts(a)) == (list(range(20)), 0)


@once
async def test_concurrent_handlers_begin_in_order(sim):
    begun = []

    class Worker(GenServer):
        @cast(concurrent=True)
        async def put(self, n):
            begun.append(n)
            await trio.sleep(0.01)

    a = await sim.start("a", actors={"worker": Worker})
    for n in range(100):
        await a.cast("worker", "put", n)
        await trio.sleep(0.1 * (n % 10 == 0))
    await until(lambda: len(begun) == 100)
    assert begun == list(range(100))


@pytest.mark.parametrize("passes", range(4))
@once
async def test_on_asyncio_a_cast_that_raises_a_cancellation_is_not_sent(sim, passes):
    done, accepted = [], []

    class Both(aio.GenServer):
        """Cancels a waiting sender around the moment at which there is room."""

        @call
        async def run(self):
            async def send(n):
                await self.node.cast("sink", "put", n)
                accepted.append(n)

            for n in range(2):
                await send(n)
                await asyncio.sleep(0.01)
            sender = asyncio.create_task(send(2))
            await has_room.wait()
            for _ in range(passes):
                await asyncio.sleep(0)
            sender.cancel()
            await asyncio.wait([sender])

    class Sink(aio.GenServer):
        mailbox = 1

        @cast
        async def put(self, n):
            await asyncio.sleep(0.1)
            done.append(n)
            if n == 1:
                has_room.set()

    has_room = asyncio.Event()
    a = await sim.start("a", actors={"sink": Sink, "both": Both})
    await a.call("both", "run")
    await trio.sleep(1)
    assert done == accepted
