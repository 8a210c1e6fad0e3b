"""An ending node talks until its last actor has ended, and a restart loses no cast."""

from __future__ import annotations

from contextlib import AsyncExitStack
from decimal import Decimal
from itertools import count

import pytest
import trio

from clusterkit import (
    Config,
    GenServer,
    Middleware,
    Supervisor,
    call,
    cast,
    create_client,
)
from clusterkit.errors import NodeDown
from clusterkit.events import LinkDown, RingChanged
from clusterkit.runtime.shutdown.restart_casts import RESTART_TIME
from clusterkit.testing import simulated
from clusterkit.testing.sim import simulate
from tests.promises import Promise
from tests.sim.rings import listening
from tests.waiting import eventually

once = simulated(seeds=[0])
each_exit = pytest.mark.parametrize("on_exit", ["stay", "leave"])


def sink(seen, work=0.0, ending=0.0):
    class Sink(GenServer):
        @cast
        async def put(self, item, padding=b""):
            seen.append(item)
            await trio.sleep(work)

        @call
        def echo(self, item):
            return item

        @cast
        async def answer(self, to):
            await self.node.cast(to, "put", "answer")

        async def terminate(self, reason):
            await trio.sleep(ending)

    return Sink


async def pair(sim, actors, **options):
    a = await sim.start("a")
    b = await sim.start("b", actors=actors, seeds=[a.address], **options)
    await sim.converged()
    return a, b


@Promise("shutdown-loses-no-work")
@each_exit
@once
async def test_a_long_mailbox_reaches_members_without_an_open_link(sim, on_exit):
    seen, names = [], [f"n{i}" for i in range(8)]

    class Worker(GenServer):
        @cast
        async def job(self, name):
            await trio.sleep(0.6)
            echo = await self.node.call(f"sink@{name}", "echo", name)
            await self.node.cast(f"sink@{name}", "put", echo)

    config = Config(full_mesh=2)
    w = await sim.start("w", actors={"w": Worker}, on_exit=on_exit, config=config)
    for name in names:
        actors = {"sink": sink(seen)}
        await sim.start(name, actors=actors, seeds=[w.address], config=config)
    await sim.converged()
    for name in names:
        await w.kernel.disconnect(name)
    assert not all(map(w.kernel.is_connected, names))
    for name in names:
        await w.cast("w", "job", name)
    await sim.stop("w")
    assert seen == names
    await eventually(
        lambda: sim.nodes["n0"].gossip.is_member("w") == (on_exit == "stay")
    )


@Promise("monitor-fires-once")
@each_exit
@once
async def test_terminate_gets_an_answer_by_cast_and_monitors_get_the_reason(
    sim, on_exit
):
    seen, downs = [], []

    class Asker(GenServer):
        async def terminate(self, reason):
            await self.node.cast("sink@a", "answer", "sink@b")
            await eventually(lambda: seen)

    class Watcher(GenServer):
        def init(self):
            self.monitor("asker@b")

        def handle_info(self, down):
            downs.append(down.reason)

    a, _ = await pair(sim, {"sink": sink(seen), "asker": Asker}, on_exit=on_exit)
    await a.start("sink", sink([]))
    await a.start("watcher", Watcher)
    await trio.sleep(0.1)
    with trio.fail_after(Config().drain_timeout / 2):
        await sim.stop("b")
        await sim.stop("a")
    assert (seen, downs) == (["answer"], ["shutdown"])


@Promise("cast-is-handled")
@pytest.mark.parametrize("sender", ["node", "client"])
@pytest.mark.parametrize("start", ["option", "supervised", "later"])
def test_each_cast_is_handled_once_and_in_order(sim_seed, sender, start):
    async def main(sim):
        rng, seen, sent = sim.generator("load"), [], []
        server = sink(seen, rng.choice([0, 0.01]), rng.choice([0, 0.2]))

        class Parent(Supervisor):
            async def init(self):
                await self.start_child("sink", server)

        actors = {
            "option": {"sink": server},
            "supervised": {"parent": Parent},
            "later": {},
        }
        a, b = await pair(sim, actors[start], disk=True)
        sim.network.everywhere(delay=rng.choice([0.001, 0.03]))
        if start == "later":
            await b.start("sink", server)

        async def load():
            for n in count():
                await a.cast("sink@b", "put", n, bytes(150_000 * (rng.random() < 0.03)))
                sent.append(n)
                await trio.sleep(rng.uniform(0, 0.02))

        async with AsyncExitStack() as stack:
            if sender == "client":
                options = {"cookie": "simulated", "platform": sim.platform("c")}
                client = create_client("c", nodes=[a.address], **options)
                a = await stack.enter_async_context(client)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(load)
                for _ in range(2):
                    await trio.sleep(rng.uniform(0.3, 0.6))
                    with trio.fail_after(5):
                        await sim.stop("b")
                    await trio.sleep(rng.choice([0, 0.3, 2.5]))
                    b = await sim.restart("b")
                    if start == "later":
                        await trio.sleep(0.5)
                        await b.start("sink", server)
                nursery.cancel_scope.cancel()
            await eventually(lambda: sent[-1] in seen)
        assert seen == sent

    simulate(main, seed=sim_seed)


@Promise("cast-is-handled")
@pytest.mark.parametrize("is_child", [False, True])
@once
async def test_a_mailbox_that_outlasts_the_shutdown_goes_to_the_next_run(sim, is_child):
    class Slow(GenServer):
        @cast
        async def put(self, item):
            await trio.sleep(0.7)
            seen.append(item)

    class Parent(Supervisor):
        async def init(self):
            await self.start_child("sink", Slow)

    seen, actors = [], {"parent": Parent} if is_child else {"sink": Slow}
    a, _ = await pair(sim, actors, disk=True)
    for n in range(30):
        await a.cast("sink@b", "put", n)
    await sim.stop("b")
    assert 0 < len(seen) < 30
    await sim.restart("b")
    await eventually(lambda: 29 in seen)
    assert seen == list(range(30))


async def with_a_returned_cast(sim, seen, on_exit):
    """Return a node that holds a cast for b, which needs a second more to end."""
    actors = {"slow": sink([], ending=1.2), "sink": sink(seen)}
    a, b = await pair(sim, actors, on_exit=on_exit)
    b.drain()
    await trio.sleep(0.1)
    await a.cast("sink@b", "put", 1)
    await trio.sleep(0.1)
    return a


@Promise("call-at-most-once")
@once
async def test_a_call_does_not_overtake_a_returned_cast(sim):
    a = await with_a_returned_cast(sim, [], "stay")
    with pytest.raises(NodeDown, match="b is shutting down") as caught:
        await a.call("sink@b", "echo", 1)
    assert caught.value.outcome == "not sent"


@Promise("cast-is-handled")
@once
async def test_a_sender_that_ends_too_waits_for_the_next_run(sim):
    seen = []
    a = await with_a_returned_cast(sim, seen, "stay")
    a.drain()
    await sim.stop("b")
    await sim.restart("b")
    await sim.stop("a")
    assert seen == [1]


@once
async def test_a_sender_does_not_wait_for_a_node_that_has_left(sim):
    a = await with_a_returned_cast(sim, [], "leave")
    await sim.stop("b")
    with trio.fail_after(Config().drain_timeout / 2):
        await sim.stop("a")
    assert a.statistics().undelivered == {"b": 1}


@Promise("cast-is-handled")
@Promise("lost-cast-leaves-trace")
@once
async def test_a_kept_cast_survives_a_second_restart_and_expires(sim):
    a, _ = await pair(sim, {}, on_exit="stay")
    await a.cast("never@b", "put", 1)
    await trio.sleep(1)
    await sim.stop("b")
    b = await sim.restart("b")
    await trio.sleep(RESTART_TIME - 1)
    assert b.statistics().dropped == {}
    await trio.sleep(2)
    assert b.statistics().dropped == {"no_actor": 1}


@Promise("cast-is-handled")
@once
async def test_returned_casts_keep_their_order_across_a_broken_connection(sim):
    seen = []
    a = await with_a_returned_cast(sim, seen, "stay")
    sim.network.abort("a", "b")
    await a.cast("sink@b", "put", 2)
    await sim.stop("b")
    await a.cast("sink@b", "put", 3)
    await sim.restart("b")
    await eventually(lambda: 3 in seen)
    assert seen == [1, 2, 3]


@Promise("cast-is-handled")
@once
async def test_unsent_casts_stay_behind_returned_ones(sim):
    seen = []
    a, b = await pair(sim, {"slow": sink([], ending=3), "sink": sink(seen)}, disk=True)
    b.drain()
    await trio.sleep(0.1)
    sim.delay("a", "b", 0.1)
    for n in range(200):  # more bytes than may be under way at once
        await a.cast("sink@b", "put", n, bytes(30_000))
    await sim.stop("b")
    await sim.restart("b")
    await eventually(lambda: len(seen) >= 200)
    assert seen == list(range(200))


@Promise("shutdown-loses-no-work")
@Promise("cast-is-handled")
@once
async def test_a_large_returned_cast_reaches_the_next_run_whole(sim):
    seen, large = [], sim.generator("cast").randbytes(200_000)
    a, b = await pair(sim, {"slow": sink([], ending=1), "sink": sink(seen)}, disk=True)
    b.drain()
    await trio.sleep(0.1)
    await a.cast("sink@b", "put", large)
    await sim.stop("b")
    assert not seen
    await sim.restart("b")
    assert await eventually(lambda: seen) == [large]


@Promise("cast-is-handled")
@once
async def test_a_returned_cast_keeps_its_values_and_metadata(sim):
    seen, tenants, value = [], [], {"price": Decimal("1.10"), "at": (1, {2})}

    class Tenant(Middleware):
        def outgoing(self, message):
            message.metadata["tenant"] = "acme"
            yield

        def incoming(self, message):
            tenants.append(message.metadata["tenant"])
            yield

    a = await sim.start("a", middleware=[Tenant()])
    actors = {"sink": sink(seen, ending=1)}
    b = await sim.start("b", actors=actors, middleware=[Tenant()], disk=True)
    await a.meet(b.address)
    b.drain()
    await trio.sleep(0.5)
    await a.cast("sink@b", "put", item=value)
    await sim.stop("b")
    await sim.restart("b")
    assert await eventually(lambda: seen) == [value]
    assert tenants == ["acme"]


@Promise("lost-cast-leaves-trace")
@each_exit
def test_two_nodes_that_end_at_once_handle_or_count_each_cast(sim_seed, on_exit):
    async def main(sim):
        rng, seen = sim.generator("load"), []

        class Sender(GenServer):
            async def terminate(self, reason):
                other = "b" if self.node.name == "a" else "a"
                for n in range(20):
                    await self.node.cast(f"sink@{other}", "put", (other, n))
                    await trio.sleep(rng.uniform(0, 0.02))

        order = [("sink", sink(seen)), ("sender", Sender)]
        a = await sim.start("a", actors=dict(rng.sample(order, 2)), on_exit=on_exit)
        b = await sim.start("b", actors=dict(rng.sample(order, 2)), on_exit=on_exit)
        await a.meet(b.address)
        await sim.converged()
        a.drain()
        await sim.stop("b")
        await sim.stop("a")
        counts = a.statistics(), b.statistics()
        lost = sum(
            sum(c.undelivered.values()) + sum(c.dropped.values()) for c in counts
        )
        assert len(set(seen)) == len(seen) == 40 - lost

    simulate(main, seed=sim_seed)


@once
async def test_a_sender_takes_back_a_bounded_number_of_casts(sim):
    a = await sim.start("a", config=Config(outbox_messages=16))
    b = await sim.start("b", actors={"sink": sink([], work=60)}, disk=True)
    await a.meet(b.address)
    for n in range(101):
        await a.cast("sink@b", "put", n)
    await sim.stop("b")
    assert a.kernel.peers["b"].messages_to_deliver() == 5 * 16
    assert a.statistics().refused == {"b": 20}


@once
async def test_init_reaches_the_members_of_the_state_file(sim):
    seen = []

    class Greeter(GenServer):
        async def init(self):
            if self.node.gossip.is_member("a"):
                await self.node.cast("sink@a", "put", "back")

    a = await sim.start("a", actors={"sink": sink(seen)})
    b = await sim.start("b", actors={"greeter": Greeter}, disk=True)
    await a.meet(b.address)
    await sim.stop("b")
    await sim.restart("b")
    assert await eventually(lambda: seen) == ["back"]


@Promise("cast-is-handled")
@pytest.mark.parametrize("disk", [False, True])
@simulated(seeds=[*range(8), 63])
async def test_a_connection_that_breaks_during_a_shutdown_costs_no_cast(sim, disk):
    seen = []

    class Last(sink(seen)):
        async def terminate(self, reason):  # so the drain waits for the distant node
            await self.node.cast("sink@far", "put", 0)

    rng = sim.generator("cut")
    a, _ = await pair(sim, {"sink": Last}, disk=disk)
    await sim.start("far", actors={"sink": sink([])}, seeds=[a.address])
    await sim.converged()
    sim.delay("a", "b", rng.choice([0.01, 0.03]))
    sim.delay("b", "far", 0.1)
    async with listening(a, LinkDown) as downs, trio.open_nursery() as nursery:
        nursery.start_soon(sim.stop, "b")
        await trio.sleep(rng.uniform(0, 0.3))
        sim.cut("a", "b")
        for item in range(100):
            await a.cast("sink@b", "put", item)
            await trio.sleep(0.005)
        await trio.sleep(1)
    assert "closed" not in {down.reason for down in downs}  # each session had a Bye
    await sim.restart("b")
    await eventually(lambda: len(seen) >= 100)
    assert seen == [*range(100)]


@each_exit
def test_nodes_that_end_at_once_do_not_wait_for_each_other(sim_seed, on_exit):
    class Ticker(GenServer):
        def init(self):
            self.send_after(0.01, "tick")

        async def handle_info(self, message):
            for other in sorted(self.node.ring.weights().keys() - {self.node.name}):
                await self.node.cast(f"sink@{other}", "put", 1)
            self.send_after(0.01, "tick")

    async def main(sim):
        rng, nodes = sim.generator("load"), []
        for name in "abc":
            actors = {"ticker": Ticker, "sink": sink([], ending=rng.uniform(0.1, 0.12))}
            options = {"on_exit": on_exit, "seeds": [n.address for n in nodes[:1]]}
            nodes.append(await sim.start(name, actors=actors, **options))
        await sim.converged()
        began = trio.current_time()
        for node in nodes:
            node.drain()
        for node in nodes:
            await sim.stop(node.name)
        assert trio.current_time() - began < Config().drain_timeout / 2
        assert any(node.statistics().undelivered for node in nodes)

    simulate(main, seed=sim_seed)


@Promise("cast-is-handled")
@pytest.mark.parametrize("remedy", ["retry", "rollback"])
@once
async def test_kept_casts_survive_a_failed_init(sim, remedy):
    class Broken(GenServer):
        async def init(self):
            await a.cast("sink@b", "put", 2)
            await trio.sleep(0.1)
            raise OSError("no database")

    seen = []
    a, b = await pair(sim, {}, on_exit="stay")
    await a.cast("sink@b", "put", 1)
    await trio.sleep(0.1)
    with pytest.raises(OSError, match="no database"):
        await b.start("sink", Broken)
    await a.cast("sink@b", "put", 3)
    await trio.sleep(0.1)
    if remedy == "rollback":
        await sim.stop("b")
        b = await sim.restart("b")
    await b.start("sink", sink(seen))
    await eventually(lambda: seen == [1, 2, 3])


@Promise("cast-is-handled")
@pytest.mark.parametrize("starts", [True, False])
@once
async def test_a_sender_waits_while_many_of_its_casts_are_kept(sim, starts):
    async def flood():
        for n in range(48):
            await a.cast("sink@b", "put", n, bytes(2**20))

    seen = []
    a, b = await pair(sim, {}, on_exit="stay")
    await trio.sleep(RESTART_TIME - 3)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(flood)
        await trio.sleep(2)
        assert b.statistics().dropped == {}
        if starts:
            await b.start("sink", sink(seen))
    if starts:
        await eventually(lambda: seen == list(range(48)))
    else:
        await eventually(lambda: b.statistics().dropped == {"no_actor": 48})


@Promise("cast-is-handled")
@once
async def test_a_node_that_left_keeps_held_casts_for_an_actor_that_starts_late(sim):
    seen = []
    a, b = await pair(sim, {})
    await b.start("sink", sink(seen, ending=1))
    b.drain()
    await trio.sleep(0.5)
    await a.cast("sink@b", "put", 1)
    await sim.stop("b")
    b = await sim.restart("b")
    await trio.sleep(3)
    await b.start("sink", sink(seen))
    assert await eventually(lambda: seen) == [1]


@Promise("cast-is-handled")
@pytest.mark.parametrize("pause", [0, 15])
def test_a_node_that_rejoins_keeps_casts_for_an_actor_that_starts_late(sim_seed, pause):
    async def main(sim):
        seen = []
        a, _ = await pair(sim, {})
        await sim.stop("b")
        await trio.sleep(pause)
        c = await sim.start("c", seeds=[a.address])
        b = await sim.restart("b")
        for node in (c, a):
            await eventually(lambda node=node: node.gossip.is_member("b"))
            await node.cast("sink@b", "put", node.name)
            await trio.sleep(1)
        await b.start("sink", sink(seen))
        await eventually(lambda: seen == ["c", "a"])

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("form", ["method", "call", "cast"])
@once
async def test_a_hook_gets_the_leave_while_the_actors_run(sim, form, caplog):
    seen, changes, views = [], [], []

    class Store(GenServer):
        def init(self):
            hooks = {
                "method": self.hook,
                "call": lambda *_: self.ref.call(Store.move),
                "cast": lambda *_: self.ref.cast(Store.hook),
            }
            self.node.gossip.on_process(lambda *rings: changes.append(rings))
            self.node.gossip.on_process(hooks[form])

        @cast
        async def hook(self, *_):
            await self.move()

        @call
        async def move(self):
            views.append((b.gossip.name, b.ring, len(b.owners("key", 2))))
            await trio.sleep(1)
            answers = await b.multi_call(None, "sink", "echo", "moved")
            seen.extend(one.value for one in answers if one.node == "a")

        async def terminate(self, reason):
            await trio.sleep(1)
            seen.append(await b.call("sink@a", "echo", b.ring.number_nodes()))

    a, b = await pair(sim, {})
    await a.start("sink", sink([]))
    await b.gossip.update(b.address, 7)
    await b.start("store", Store)
    before = b.ring
    await b.shutdown()
    assert changes == [(before, b.ring)]
    assert views == [("", b.ring, 2)]
    assert seen == ["moved", 2]
    assert not a.gossip.is_member("b")
    assert "process_hook_failed" not in caplog.text


@once
async def test_a_listener_gets_the_leave_once_while_the_actors_run(sim):
    _, b = await pair(sim, {"sink": sink([])})
    causes = []
    async with b.events(RingChanged) as events:
        b.drain()
        with trio.move_on_after(Config().drain_timeout):
            async for event in events:
                causes += [await b.call("sink", "echo", event.cause)]
    assert causes == ["leave"]


@once
async def test_the_leave_of_another_member_runs_no_hook_without_its_actor(sim, caplog):
    a, b = await pair(sim, {"slow": sink([], ending=2), "sink": sink([])})
    b.gossip.on_process(lambda *_: b.call("sink", "echo", 1))
    b.drain()
    await trio.sleep(0.5)
    await a.shutdown()
    await b.shutdown()
    assert "process_hook_failed" not in caplog.text


@once
async def test_a_node_leaves_though_its_last_hook_never_returns(sim):
    a, b = await pair(sim, {})
    b.gossip.on_process(lambda *_: trio.Event().wait())
    await b.shutdown()
    assert not a.gossip.is_member("b")
