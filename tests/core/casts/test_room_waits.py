"""`busy_wait` limits a receiver's standstill, and a cycle of waits does not block."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import count

import pytest
import trio

from clusterkit import Config, GenServer, aio, call, cast
from clusterkit.bridge.credit import _mailbox_takes
from clusterkit.errors import MailboxFull
from tests.promises import Promise

from .scenes import once, relay, restart, restarts, sink, two_nodes, until

PLACES = pytest.mark.parametrize("place", ["a", "b"])


async def spread(sim, place, first, second, **options):
    """Start two actors: the first on a, and the second there or on b."""
    on_a, on_b = {"first": first}, {}
    (on_a if place == "a" else on_b)["second"] = second
    return await two_nodes(sim, on_a, on_b, **options)


@Promise("backpressure")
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


async def fill(node, to):
    """Cast None to an actor until it is full, and its senders know that."""
    with suppress(MailboxFull), trio.fail_after(5):
        while True:
            node.cast_nowait(to, "put", None)
            await trio.sleep(0.005)


def numbers(done):
    return [n for n in done if n is not None]


def queued(node, actor):
    return len(node._runtime.local(actor).mailbox.queue)


@Promise("cast-is-handled")
@Promise("backpressure")
@PLACES
@once
async def test_other_code_waits_in_line_and_overdraws_no_mailbox(sim, place):
    done, config = [], Config(window_records=4)
    a, b = await spread(sim, place, GenServer, sink(done, 2, size=16), config=config)
    await fill(a, to := f"second@{place}")
    async with trio.open_nursery() as nursery:
        for n in range(40):
            nursery.start_soon(a.cast, to, "put", n)
            await trio.sleep(0.3)
            assert place == "b" or queued(a, "second") <= 16
    await until(lambda: 39 in done)
    assert numbers(done) == list(range(40))
    assert a.statistics().busy == {"mailbox_full": 1}  # of `fill`
    assert b.statistics().dropped == {}


@PLACES
@once
async def test_all_in_a_line_raise_at_a_standstill(sim, place):
    a, _ = await spread(sim, place, GenServer, sink([], 1000, size=2))
    await fill(a, to := f"second@{place}")
    waited = []

    async def send():
        began = sim.now
        with pytest.raises(MailboxFull):
            await a.cast(to, "put", 0)
        waited.append(sim.now - began)

    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(send)
            await trio.sleep(0.4)
    assert waited == [pytest.approx(Config().busy_wait)] * 20


@Promise("cast-is-handled")
@pytest.mark.parametrize("base", [GenServer, aio.GenServer])
@once
async def test_a_newcomer_passes_nobody_and_need_not_wait_if_there_is_room(sim, base):
    class First(base):
        @call
        async def send(self, n):
            await self.node.cast("second", "put", n)

    a, _ = await spread(sim, "a", First, sink(done := [], 0.5, size=40))
    await fill(a, "second")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.cast, "second", "put", 0)
        await until(lambda: queued(a, "second") == 37)
        assert not _mailbox_takes(a._runtime, "second", 1)  # on a thread's credit
        await a.call("first", "send", 1, timeout=0.1)
    await until(lambda: len(numbers(done)) == 2)
    assert numbers(done) == [0, 1]


@once
async def test_a_line_costs_calls_none_of_their_room(sim):
    a = await sim.start("a", actors={"sink": sink([], 0.01, size=200)})

    async def flood():
        while True:
            await a.cast("sink", "put", None)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(flood)
        await until(lambda: 0 < queued(a, "sink") < 170)
        await a.cast("sink", "put", 0)
        await until(lambda: queued(a, "sink") >= 190)
        async with trio.open_nursery() as calls:
            for _ in range(20):
                calls.start_soon(a.call, "sink", "ask")
        nursery.cancel_scope.cancel()


@Promise("backpressure")
@once
async def test_calls_do_not_starve_a_line(sim):
    done = []

    class Slow(sink(done, size=4)):
        @call
        async def work(self):
            await trio.sleep(0.1)

    async def request():
        with suppress(MailboxFull):
            await a.call("slow", "work")

    async def load():
        while True:
            nursery.start_soon(request)
            await trio.sleep(0.02)

    a = await sim.start("a", actors={"slow": Slow})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(load)
        await until(lambda: queued(a, "slow") == 4)
        for n in range(10):
            nursery.start_soon(a.cast, "slow", "put", n)
        await until(lambda: len(done) == 10, within=4)
        nursery.cancel_scope.cancel()


@once
async def test_a_handler_does_not_wait_behind_a_spike_of_requests(sim):
    a, _ = await spread(sim, "a", relay("second"), sink(done := [], 0.1, size=4))
    await fill(a, "second")
    async with trio.open_nursery() as nursery:
        for _ in range(200):
            nursery.start_soon(a.cast, "second", "put", None)
        for n in range(10):
            await a.cast("first", "put", n)
        await until(lambda: 9 in done)
        assert 20 <= len(done) <= 40  # they have taken turns
        nursery.cancel_scope.cancel()


@PLACES
@once
async def test_cancelled_senders_leave_the_line_and_shortcuts_open_again(sim, place):
    a, _ = await spread(sim, place, GenServer, sink(done := [], 1, size=4))
    await fill(a, to := f"second@{place}")

    async def send(n):
        with trio.move_on_after(0.2 if n % 2 == 0 else 100):
            await a.cast(to, "put", n)

    async with trio.open_nursery() as nursery:
        for n in range(6):
            nursery.start_soon(send, n)
            await trio.sleep(0.01)
    await until(lambda: 5 in done)
    assert numbers(done) == [1, 3, 5]
    assert a.kernel.peers["b"].has_fast_path
    assert not any(p.mailbox.is_contended for p in a._runtime.registry)


@PLACES
@pytest.mark.parametrize("senders", [300, 10_000])
@once
async def test_a_long_line_costs_each_cast_a_few_tries(
    sim, place, senders, monkeypatch
):
    a, _ = await spread(sim, place, GenServer, sink(done := [], 0.01, size=4))
    await fill(a, to := f"second@{place}")
    outbound, tries = a._runtime.outbound, count()
    try_send = outbound.try_send
    monkeypatch.setattr(outbound, "try_send", lambda e: (next(tries), try_send(e))[1])
    async with trio.open_nursery() as nursery:
        for n in range(senders):
            nursery.start_soon(a.cast, to, "put", n)
    await until(lambda: len(numbers(done)) == senders)
    assert next(tries) < 5 * senders


@once
async def test_senders_that_come_back_at_once_do_not_keep_a_line_alive(
    sim, monkeypatch
):
    class Quick(GenServer):
        mailbox = 1000

        @cast
        def put(self):
            pass

    async def flood():
        for _ in range(5000):
            await a.cast("quick", "put")

    a = await sim.start("a", actors={"quick": Quick})
    waits, lined = a._runtime.room_waits, count()
    line_up = waits.line_up
    monkeypatch.setattr(waits, "line_up", lambda *w: (next(lined), line_up(*w))[1])
    a.pause("quick")
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(flood)
        await until(lambda: queued(a, "quick") == 1000)
        a.resume("quick")
    assert next(lined) < 300


@Promise("backpressure")
@PLACES
@pytest.mark.parametrize("base", [GenServer, aio.GenServer])
@once
async def test_a_handler_that_casts_does_not_stand_still(sim, place, base):
    done, sleep = [], trio.sleep if base is GenServer else asyncio.sleep

    class Boss(base):
        mailbox = 2

        @cast
        async def plan(self):
            for n in range(30):
                await sleep(0.5)
                await self.node.cast(f"second@{place}", "put", n)

        @cast
        def put(self, n):
            done.append(n)

    a, b = await spread(sim, place, Boss, relay("first@a"))
    await a.cast("first", "plan")
    await until(lambda: len(done) == 30)
    assert restarts(a) + restarts(b) == 0


@PLACES
@pytest.mark.parametrize("allowance", [100, 0])
@once
async def test_a_cycle_behind_other_senders_does_not_hang(sim, place, allowance):
    ended, go = [], []

    def player(other):
        class Player(sink([], size=2)):
            @cast
            async def play(self):
                while not go:
                    await trio.sleep(0.01)
                try:
                    await self.node.cast(other, "put", 0)
                except MailboxFull:
                    ended.append("raised")
                else:
                    ended.append("sent")

        return Player

    async def request(node, to):
        with suppress(MailboxFull):
            await node.cast(to, "put", None)

    a, b = await spread(sim, place, player(f"second@{place}"), player("first@a"))
    async with trio.open_nursery() as nursery:
        for node, to in (a, f"second@{place}"), (sim.nodes[place], "first@a"):
            await node.cast(to, "play")
            await fill(node, to)
            nursery.start_soon(request, node, to)
        await trio.sleep(0.1)
        if not allowance:
            for node in a, b:
                node._runtime.room_waits.cannot_wait = lambda _: False
        go.append(True)
        await until(lambda: len(ended) == 2, within=20)
    assert ("raised" in ended) == (not allowance)


@Promise("cast-is-handled")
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


@Promise("backpressure")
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


@Promise("backpressure")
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


@Promise("cast-is-handled")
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


@Promise("cast-is-handled")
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


@Promise("cast-is-handled")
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
