"""An ending node keeps new work out, and finishes or returns the casts inside."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, suppress

import pytest
import trio

from clusterkit import (
    Config,
    Entity,
    GenServer,
    aio,
    call,
    cast,
    create_client,
    later,
    stream,
)
from clusterkit.errors import ClusterError, NodeDown
from clusterkit.events import Dropped, Undelivered
from tests.promises import Promise
from tests.sim.rings import listening

from .scenes import once, relay, restart, sink, two_nodes, until


async def restart_under_load(sim, a, to, *, count=200, gap=0.05):
    async def load():
        for n in range(count):
            await a.cast(to, "put", n)
            await trio.sleep(gap)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(load)
        await trio.sleep(1)
        await restart(sim, "b")


@Promise("cast-is-handled")
@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("disk", [True, False])
@once
async def test_concurrent_casts_at_work_finish(sim, disk):
    worker = sink(done := [], 0.2, concurrent=True)
    a, _ = await two_nodes(sim, {"relay": relay("sink@b")}, {"sink": worker}, disk=disk)
    await restart_under_load(sim, a, "relay")
    await until(lambda: len(done) == 200)
    assert sorted(done) == list(range(200))


@Promise("cast-is-handled")
@Promise("shutdown-loses-no-work")
@once
async def test_a_pipeline_finishes_in_any_order_of_its_starts(sim):
    actors = {"relay": relay("sink"), "sink": sink(done := [], 0.06)}
    a, _ = await two_nodes(sim, {}, actors, disk=True)
    await restart_under_load(sim, a, "relay@b")
    await until(lambda: len(done) == 200)
    assert done == list(range(200))


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize(("count", "fits"), [(60, True), (100, False)])
@once
async def test_only_a_backlog_that_is_too_long_goes_back(sim, count, fits):
    a, _ = await two_nodes(sim, {}, {"sink": sink(done := [], 0.1)}, disk=True)
    for n in range(count):
        await a.cast("sink@b", "put", n)
    await trio.sleep(0.01)
    await sim.stop("b")
    assert (len(done) == count) is fits
    await sim.restart("b")
    await until(lambda: len(done) == count)
    assert done == list(range(count))


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("source", ["loop", "timer", "task"])
@once
async def test_endless_sources_wait_while_their_receiver_finishes(sim, source):
    sent, done = [], []

    async def produce(node):
        await node.cast("sink", "put", len(sent))
        sent.append(len(sent))

    class Source(GenServer):
        async def init(self):
            if source == "loop":
                await self.ref.cast(Source.spin)
            elif source == "timer":
                self.send_after(0.01, None)

        @cast
        async def spin(self):
            await produce(self.node)
            await trio.sleep(0.01)
            await self.ref.cast(Source.spin)

        async def handle_info(self, _):
            await produce(self.node)
            self.send_after(0.01, None)

    async def feed():
        while source == "task" and not a.kernel.ended and sim.now < 0.5:
            await produce(a)
            await trio.sleep(0.01)

    a = await sim.start("a", actors={"sink": sink(done, 0.05), "source": Source})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(feed)
        await trio.sleep(0.3)
        await a.shutdown()
    assert sim.now < 2.5
    assert done == sent


@Promise("shutdown-loses-no-work")
@pytest.mark.trio_only("its worker is a task in a nursery")
@pytest.mark.parametrize("owner", ["init", "program"])
@once
async def test_a_handler_may_wait_for_a_task_that_casts(sim, owner):
    queue, items = trio.open_memory_channel(2)
    finished = trio.Event()

    async def work(node):
        async for n in items:
            await trio.sleep(0.005)
            await node.cast("sink", "put", n)
        finished.set()

    class Stage(GenServer):
        async def init(self):
            self.stack = AsyncExitStack()
            tasks = await self.stack.enter_async_context(trio.open_nursery())
            (tasks if owner == "init" else nursery).start_soon(work, self.node)

        @cast
        async def put(self, n):
            await queue.send(n)

        async def terminate(self, _):
            queue.close()
            await finished.wait()
            await self.stack.aclose()

    async with trio.open_nursery() as nursery:
        a = await sim.start("a", actors={"sink": sink(done := []), "stage": Stage})
        for n in range(20):
            await a.cast("stage", "put", n)
        await a.shutdown()
    assert done == list(range(20))
    assert sim.now < (0.5 if owner == "init" else 5)


@Promise("shutdown-loses-no-work")
@once
async def test_a_handler_on_asyncio_may_wait_for_a_task_that_casts(sim):
    class Stage(aio.GenServer):
        async def init(self):
            self.queue = asyncio.Queue(2)
            self.worker = asyncio.create_task(self.work())

        async def work(self):
            while (n := await self.queue.get()) is not None:
                await asyncio.sleep(0.005)
                await self.node.cast("sink", "put", n)

        @cast
        async def put(self, n):
            await self.queue.put(n)

        async def terminate(self, _):
            await self.queue.put(None)
            await self.worker

    a = await sim.start("a", actors={"sink": sink(done := []), "stage": Stage})
    for n in range(20):
        await a.cast("stage", "put", n)
    await a.shutdown()
    assert done == list(range(20))
    assert sim.now < 0.5


@Promise("shutdown-loses-no-work")
@once
async def test_an_actor_that_a_handler_polls_gets_its_timers(sim):
    done = []

    class Bucket(GenServer):
        async def init(self):
            await self.handle_info(None)

        async def handle_info(self, _):
            self.tokens = 1
            self.send_after(0.1, None)

        @call
        async def take(self):
            tokens, self.tokens = self.tokens, 0
            return tokens

    class Worker(GenServer):
        @cast
        async def put(self, n):
            while not await self.node.call("bucket", "take"):
                await trio.sleep(0.02)
            done.append(n)

    a = await sim.start("a", actors={"worker": Worker, "bucket": Bucket})
    for n in range(20):
        await a.cast("worker", "put", n)
    await a.shutdown()
    assert done == list(range(20))
    assert sim.now < 2.5


@Promise("shutdown-loses-no-work")
@once
async def test_a_callee_may_need_a_cast_to_another_actor_for_its_answer(sim):
    done = []

    class Desk(GenServer):
        @call
        async def ask(self):
            self.asker = self.caller
            await self.node.cast("echo@b", "put", 0)
            return later()

        @cast
        async def put(self, n):
            self.asker.reply(n)

    class Worker(GenServer):
        @cast
        async def put(self, n):
            await self.node.call("desk@a", "ask")
            done.append(n)

    on_b = {"echo": relay("desk@a"), "worker": Worker}
    _, b = await two_nodes(sim, {"desk": Desk}, on_b, disk=True)
    for n in range(10):
        await b.cast("worker", "put", n)
    await b.shutdown()
    assert done == list(range(10))


@Promise("cast-is-handled")
@pytest.mark.parametrize("size", [0, 70_000])
@once
async def test_a_node_that_leaves_first_delivers_its_held_casts(sim, size):
    done = []

    class Slow(GenServer):
        mailbox = 1

        @cast
        async def put(self, n, _):
            await trio.sleep(0.2)
            done.append(n)

    class Source(GenServer):
        @cast
        async def go(self):
            for n in range(60):
                await self.node.cast("slow@a", "put", n, bytes(size))
                await trio.sleep(0.002)

    _, b = await two_nodes(sim, {"slow": Slow}, {"source": Source})
    await b.cast("source", "go")
    await sim.stop("b")
    await until(lambda: len(done) == 60)
    assert done == list(range(60))


@Promise("cast-is-handled")
@once
async def test_no_cast_is_accepted_after_the_link_has_drained(sim):
    _, b = await two_nodes(sim, {"sink": sink([])}, disk=True)
    await b.shutdown()
    with pytest.raises(NodeDown, match="this node has ended"):
        await b.cast("sink@a", "put", 0)


@Promise("shutdown-loses-no-work")
@once
async def test_a_callee_may_cast_and_call_back(sim):
    done = []

    class Pricer(GenServer):
        @call
        async def price(self, n):
            await self.node.cast("sink@b", "put", n)
            return await self.node.call("sink@b", "ask")

    class Worker(GenServer):
        @cast
        async def put(self, n):
            done.append(await self.node.call("pricer@a", "price", n))

    on_b = {"sink": sink([]), "worker": Worker}
    _, b = await two_nodes(sim, {"pricer": Pricer}, on_b, disk=True)
    for n in range(20):
        await b.cast("worker", "put", n)
    await b.shutdown()
    assert done == list(range(1, 21))


@pytest.mark.parametrize("disk", [True, False])
@once
async def test_held_casts_do_not_choke_their_sender(sim, disk):
    actors = {"sink": sink(done := []), "slow": sink([], 0.5)}
    config = Config(window_records=4)
    a, b = await two_nodes(sim, {}, actors, disk=disk, config=config)
    await b.cast("slow", "put", 0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(restart, sim, "b")
        for n in range(40):
            await trio.sleep(0.01)
            a.cast_nowait("sink@b", "put", n)
    await until(lambda: len(done) == 40)
    assert done == list(range(40))


@Promise("shutdown-loses-no-work")
@once
async def test_casts_that_have_waited_for_a_slow_actor_enter_before_the_stop(sim):
    actors = {"sink": sink(done := []), "slow": sink([], 0.1)}
    a = await sim.start("a", actors=actors)
    for n in range(100):
        await a.cast("slow", "put", n)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.shutdown)
        for n in range(5):
            await trio.sleep(0.1)
            nursery.start_soon(a.cast, "sink", "put", n)
    assert sorted(done) == list(range(5))


@once
async def test_an_ending_node_does_not_wait_long_for_another_to_restart(sim):
    class Room(GenServer):
        @cast
        async def put(self, n):
            with suppress(ClusterError):
                await self.node.cast("sink@b", "put", n)
            done.append(n)

        async def terminate(self, _):
            done.append("ended")

    done = []
    a, _ = await two_nodes(sim, {"room": Room}, {"sink": sink([])})
    await sim.stop("b")
    await trio.sleep(1)
    for n in range(3):
        await a.cast("room", "put", n)
    await sim.stop("a")
    assert done == [0, 1, 2, "ended"]


@Promise("shutdown-loses-no-work")
@once
async def test_a_promise_still_gets_its_answer_by_cast(sim):
    class Desk(GenServer):
        @call
        async def ask(self):
            self.asker = self.caller
            return later()

        @cast
        async def answer(self):
            self.asker.reply("late")

    async def answer():
        await trio.sleep(4)
        await a.cast("desk@b", "answer")

    a, b = await two_nodes(sim, {}, {"other": GenServer, "desk": Desk}, disk=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(answer)
        nursery.start_soon(shut_down_soon, b)
        assert await a.call("desk@b", "ask", timeout=10) == "late"


async def shut_down_soon(node):
    await trio.sleep(0.1)
    await node.shutdown()


@Promise("shutdown-loses-no-work")
@once
async def test_a_sender_with_a_long_promise_does_not_outlast_its_receiver(sim):
    class Orders(relay("sink")):
        @call
        async def poll(self):
            return later()

    async def poll():
        with suppress(ClusterError):
            await a.call("orders@b", "poll", timeout=20)

    actors = {"sink": sink(done := []), "orders": Orders}
    a, _ = await two_nodes(sim, {}, actors, disk=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(poll)
        await restart_under_load(sim, a, "orders@b")
    await until(lambda: len(done) == 200)
    assert done == list(range(200))


@Promise("terminate-in-time")
@pytest.mark.parametrize("has_begun", [False, True])
@once
async def test_terminate_gets_an_answer_by_cast(sim, has_begun):
    class Polite(GenServer):
        restart = "temporary"

        @cast
        async def leave(self):
            self.exit()

        async def terminate(self, _):
            await trio.sleep(0.5)
            await self.node.cast("echo@a", "put", "bye")
            await until(lambda: heard)
            heard.append("done")

    actors = {"ear": sink(heard := []), "polite": Polite}
    _, b = await two_nodes(sim, {"echo": relay("ear@b")}, actors, disk=True)
    if has_begun:
        await b.cast("polite", "leave")
        await trio.sleep(0.1)
    await sim.stop("b")
    assert heard == ["bye", "done"]


@Promise("terminate-in-time")
@once
async def test_a_stream_does_not_keep_terminate_from_earlier_actors(sim):
    class Feed(GenServer):
        @stream
        async def follow(self):
            while True:
                yield None
                await trio.sleep(1)

        async def terminate(self, _):
            await self.node.cast("sink", "put", "bye")

    async def follow():
        with suppress(ClusterError):
            async with a.stream("feed@b", "follow") as items:
                async for _ in items:
                    pass

    a, b = await two_nodes(sim, {}, {"sink": sink(done := []), "feed": Feed})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow)
        await shut_down_soon(b)
    assert done == ["bye"]


@once
async def test_an_ending_node_waits_for_no_mailbox_of_another(sim):
    slow = sink(done := [], 1, size=2)
    a, b = await two_nodes(sim, {"sink": slow}, {"relay": relay("sink@a")})
    for n in range(30):
        await b.cast("relay", "put", n)
        await trio.sleep(0.01)
    await sim.stop("b")
    await until(lambda: len(done) == 30)
    assert (done, a.statistics().dropped) == (list(range(30)), {})


@once
async def test_a_call_behind_a_held_cast_or_to_a_stopped_actor_gets_node_down(sim):
    actors = {"slow": sink([], 0.5), "sink": sink([])}
    a, b = await two_nodes(sim, {}, actors, disk=True)
    await b.cast("slow", "put", 0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(b.shutdown)
        await trio.sleep(0.1)
        assert await a.call("sink@b", "ask") == 0
        await a.cast("sink@b", "put", 1)
        for _ in range(10):
            with pytest.raises(NodeDown) as caught:
                await a.call("sink@b", "ask")
            assert caught.value.outcome == "not sent"
            await trio.sleep(0.1)


@Promise("cast-is-handled")
@once
async def test_held_casts_go_back_from_an_actor_that_pauses(sim):
    done = []

    class Fragile(sink(done), keep_casts=True):
        intensity = (0, 1.0, 8.0)

        @cast
        async def crash(self):
            raise ValueError

    a, b = await two_nodes(sim, {}, {"sink": Fragile, "slow": sink([], 0.1)}, disk=True)
    await b.cast("sink", "crash")
    await b.cast("slow", "put", 0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(restart, sim, "b")
        await trio.sleep(0.05)
        await a.cast("sink@b", "put", 1)
    await until(lambda: done)


@Promise("lost-cast-leaves-trace")
@pytest.mark.parametrize("concurrent", [False, True])
@once
async def test_a_cut_handler_is_counted_while_the_node_has_listeners(sim, concurrent):
    a = await sim.start("a", actors={"sink": sink([], 100, concurrent=concurrent)})
    await a.cast("sink", "put", 0)
    async with listening(a, Dropped) as heard:
        await a.shutdown()
        await trio.sleep(0.01)
    await sim.stop("a")
    assert [event.n for event in heard] == [1]
    assert a.statistics().dropped == {"actor_ended": 1}


@Promise("cast-is-handled")
@once
async def test_a_moving_entity_begins_no_concurrent_cast(sim):
    done = []

    class Worker(Entity):
        mailbox = 1

        @cast(concurrent=True)
        async def put(self, n):
            await trio.sleep(1)
            done.append(n)

    a, b = await two_nodes(sim, entities={"worker": Worker})
    await trio.sleep(1)
    key = next(str(n) for n in range(99) if a.owner(f"worker/{n}").id == "b")
    for n in range(12):
        await a.cast(f"worker/{key}", "put", n)
    await trio.sleep(0.5)
    await b.shutdown()
    await until(lambda: len(done) == 12)


@Promise("lost-cast-leaves-trace")
@once
async def test_listeners_of_a_client_get_its_last_undelivered(sim):
    async def listen(task_status):
        async with client.events(Undelivered) as events:
            task_status.started()
            heard.extend([event.n async for event in events])

    a = await sim.start("a", disk=True, actors={"sink": sink(done := [], 1)})
    heard = []
    options = {"cookie": "simulated", "platform": sim.platform("script")}
    async with trio.open_nursery() as nursery:
        async with create_client("script", nodes=[a.address], **options) as client:
            await nursery.start(listen)
            for n in range(20):
                await client.cast("sink@a", "put", n)
            await trio.sleep(0.5)
            await sim.stop("a")
    assert heard == [20 - len(done)]


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("has_other_sender", [False, True])
@once
async def test_the_held_casts_of_a_client_that_has_closed_are_handled(
    sim, has_other_sender
):
    a, b = await two_nodes(sim, None, {"sink": sink(done := [], 0.1)}, disk=True)
    options = {"cookie": "simulated", "platform": sim.platform("web")}
    async with trio.open_nursery() as nursery:
        async with create_client("web", nodes=[b.address], **options) as client:
            for n in range(30):
                if n == 20:
                    nursery.start_soon(sim.stop, "b")
                await trio.sleep(0.05 * (n >= 20))
                await client.cast("sink@b", "put", n)
                if has_other_sender:
                    await a.cast("sink@b", "put", -1)
    assert [n for n in done if n >= 0] == list(range(30))
