"""An ending node finishes the work that fits, gives back the rest, and stops in time."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit import Entity, GenServer, Supervisor, call, cast
from clusterkit.errors import ClusterError
from clusterkit.runtime.process.loop import Loop
from tests.promises import Promise

from .programs import Actor, Event, Program, Source
from .scenes import once, relay, restart, sink, two_nodes, until
from .simulated import play


def closer(done, seconds=0.0, *, to=None, base=GenServer):
    """Return an actor whose `terminate` takes some time, and may then cast its name."""

    class Closer(base):
        async def terminate(self, _):
            await trio.sleep(seconds)
            if to:
                await self.node.cast(to, "put", self.name)
            done.append(trio.current_time())

    return Closer


def supervising(actors):
    class Parent(Supervisor):
        async def init(self):
            for name, actor in actors.items():
                await self.start_child(name, actor)

    return Parent


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("disk", [True, False])
@pytest.mark.parametrize(("count", "seconds"), [(3, 1.2), (70, 0.1), (2, 4.0)])
@once
async def test_a_node_that_never_returns_finishes_a_backlog_that_fits(
    sim, disk, count, seconds
):
    a, _ = await two_nodes(sim, {}, {"sink": sink(done := [], seconds)}, disk=disk)
    for n in range(count):
        await a.cast("sink@b", "put", n)
    await trio.sleep(0.01)
    await sim.stop("b")
    assert done == list(range(count))


@Promise("cast-is-handled")
@pytest.mark.parametrize("disk", [True, False])
@pytest.mark.parametrize("seconds", [0.3, 2.4, 3.7])
@once
async def test_the_last_cast_of_a_long_backlog_reaches_the_next_stage(
    sim, disk, seconds
):
    class Mailer(GenServer):
        @cast
        async def put(self, n):
            await trio.sleep(seconds)
            await self.node.cast("sink", "put", n)

    actors = {"sink": sink(done := []), "mailer": Mailer}
    a, _ = await two_nodes(sim, {}, actors, disk=disk)
    count = int(12 / seconds) + 1
    for n in range(count):
        await a.cast("mailer@b", "put", n)
    await trio.sleep(0.01)
    await restart(sim, "b")
    await until(lambda: len(done) == count)
    assert done == list(range(count))


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("disk", [True, False])
@once
async def test_a_backlog_that_can_go_back_does_not_become_a_local_one(sim, disk):
    actors = {"sink": sink(done := [], 0.1, size=10), "relay": relay("sink")}
    a, _ = await two_nodes(sim, {}, actors, disk=disk)
    for n in range(150):
        await a.cast("relay@b", "put", n)
    await trio.sleep(0.5)
    await restart(sim, "b")
    await until(lambda: len(done) == 150)
    assert done == list(range(150))


@Promise("shutdown-loses-no-work")
@once
async def test_a_slow_local_backlog_does_not_starve_another_actor(sim):
    actors = {"slow": sink([], 1), "sink": sink(done := [], 0.1)}
    a, b = await two_nodes(sim, {}, actors)
    for n in range(30):
        await b.cast("slow", "put", n)
        await a.cast("sink@b", "put", n)
    await trio.sleep(0.01)
    await sim.stop("b")
    assert done == list(range(30))


@Promise("cast-is-handled")
@once
async def test_a_crash_returns_the_casts_of_peers(sim):
    done = []

    class Fragile(sink(done, 0.1)):
        @cast
        async def crash(self):
            await trio.sleep(0.5)
            raise ValueError

    a, _ = await two_nodes(sim, {}, {"sink": Fragile}, disk=True)
    await a.cast("sink@b", "crash")
    for n in range(5):
        await a.cast("sink@b", "put", n)
    await trio.sleep(0.1)
    await restart(sim, "b")
    await until(lambda: len(done) == 5)
    assert done == list(range(5))


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("order", [1, -1])
@once
async def test_the_casts_of_answered_calls_are_handled(sim, order):
    class Shop(GenServer):
        @call
        async def buy(self, n):
            await trio.sleep(0.1)
            await self.node.cast("sink", "put", n)

    async def buy(n):
        await a.call("shop@b", "buy", n, timeout=20)

    actors = [("sink", sink(done := [])), ("shop", Shop)][::order]
    a, _ = await two_nodes(sim, {}, dict(actors), disk=True)
    async with trio.open_nursery() as nursery:
        for n in range(70):
            nursery.start_soon(buy, n)
        await trio.sleep(0.05)
        await sim.stop("b")
    assert sorted(done) == list(range(70))


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("seed", range(8))
def test_a_cast_that_has_waited_for_room_reaches_the_next_stage(seed):
    first = Actor("first", "a", mailbox=1, seconds=2.0, to=("second",))
    actors = first, Actor("second", "a")
    sources, events = (Source("a", "first", 3, gap=0.3),), (Event("restart", "a", 2.3),)
    ledger = play(Program(seed, ("a", "b"), actors, sources, events))
    assert [cast.outcome for cast in ledger.casts.values()] == ["done"] * 6


@once
async def test_steady_calls_and_local_casts_do_not_keep_a_node(sim):
    async def load(send):
        with suppress(ClusterError):
            while True:
                await send()
                await trio.sleep(0.05)

    class Busy(sink([], 0.2, concurrent=True)):
        @call
        async def ask(self):
            await trio.sleep(0.1)

    a, b = await two_nodes(sim, {}, {"sink": Busy}, disk=True)
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(load, lambda: a.call("sink@b", "ask"))
        nursery.start_soon(load, lambda: b.cast("sink", "put", 0))
        await trio.sleep(1)
        began = sim.now
        await sim.stop("b")
        assert sim.now - began < 2
        nursery.cancel_scope.cancel()


@Promise("terminate-in-time")
@Promise("terminate-despite-hang")
@pytest.mark.parametrize("supervised", [False, True])
@pytest.mark.parametrize("concurrent", [False, True])
@once
async def test_a_quick_terminate_runs_in_time_beside_a_handler_that_hangs(
    sim, supervised, concurrent
):
    ended, hanging = [], sink([], 1000, concurrent=concurrent)
    inner = {"hanging": closer(ended, base=hanging), "last": closer(ended)}
    if supervised:
        inner = {"parent": closer(ended, base=supervising(inner))}
    a = await sim.start("a", actors={"first": closer(ended), **inner})
    await a.cast("hanging", "put", 0)
    began = trio.current_time()
    await sim.stop("a")
    assert len(ended) == 2 + supervised + (concurrent or supervised)
    assert max(ended) - began < 10
    assert trio.current_time() - began <= 15
    assert a.statistics().dropped == {"actor_ended": 1}


@Promise("terminate-despite-hang")
@pytest.mark.parametrize("work", [0, 7.4])
@pytest.mark.parametrize("start", ["supervised", "restart", "first", "entity"])
@once
async def test_a_quick_terminate_runs_in_time_beside_an_init_that_hangs(
    sim, start, work
):
    ended, inits = [], []

    class Hanging(Entity if start == "entity" else GenServer):
        async def init(self):
            inits.append(self)
            if start in ("first", "entity") or len(inits) > 1:
                await trio.sleep_forever()

        @cast
        def crash(self):
            raise OSError

    async def begin():
        with suppress(ClusterError):
            await a.start("hanging", Hanging)

    actors = {"sink": sink(done := [], work)}
    actors |= {"first": closer(ended, 0.2), "second": closer(ended, 0.2)}
    if start == "supervised":
        actors["second"] = supervising({"child": actors["second"], "hanging": Hanging})
    entities = {"hanging": Hanging} if start == "entity" else {}
    a = await sim.start("a", actors=actors, entities=entities)
    async with trio.open_nursery() as nursery:
        if start in ("restart", "first"):
            nursery.start_soon(begin)
        await trio.sleep(0.1)
        if start != "first":
            await a.cast("hanging/k" if start == "entity" else "hanging", "crash")
        await trio.sleep(1)
        await a.cast("sink", "put", 0)
        began = trio.current_time()
        await sim.stop("a")
    assert done == [0]
    assert len(inits) == 1 + (start in ("supervised", "restart"))
    assert len(ended) == 2
    assert max(ended) - began < 10


@Promise("shutdown-loses-no-work")
@Promise("terminate-in-time")
@pytest.mark.parametrize("supervised", [False, True])
@pytest.mark.parametrize(("sender", "count"), [("a", 15), ("b", 18)])
@once
async def test_a_quick_terminate_runs_in_time_after_the_most_work_that_fits(
    sim, sender, count, supervised
):
    """The last cast of a peer begins before 7.5 s, and the node's own end before 9 s."""
    ended, done = [], []
    actors = {"first": closer(ended, 0.1), "sink": closer(ended, base=sink(done, 0.49))}
    await two_nodes(sim, {}, {"top": supervising(actors)} if supervised else actors)
    for n in range(count):
        await sim.nodes[sender].cast("sink@b", "put", n)
    await trio.sleep(0.01)
    began = trio.current_time()
    await sim.stop("b")
    assert (done, len(ended)) == (list(range(count)), 2)
    assert max(ended) - began < 10


@pytest.mark.parametrize("count", [17, 60])
@once
async def test_a_quick_terminate_runs_beside_a_backlog_that_does_not_fit(sim, count):
    actors = {"first": closer(ended := []), "sink": sink(done := [], 0.6)}
    a = await sim.start("a", actors=actors)
    for n in range(count):
        await a.cast("sink", "put", n)
    began = trio.current_time()
    await sim.stop("a")
    assert len(ended) == 1
    assert done == list(range(len(done)))
    assert len(done) + a.statistics().dropped.get("actor_ended", 0) == count
    assert trio.current_time() - began <= 20


@Promise("terminate-in-time")
@once
async def test_the_others_stop_in_turn_beside_a_terminate_that_hangs(sim):
    actors = {
        "sink": sink(done := []),
        "quick": closer(ended := [], 0.5, to="sink"),
        "hanging": closer([], 1000),
    }
    await sim.start("a", actors=actors)
    began = trio.current_time()
    await sim.stop("a")
    assert done == ["quick"]
    assert ended[0] - began < 10
    assert trio.current_time() - began <= 15


@Promise("shutdown-loses-no-work")
@once
async def test_a_slow_cast_leaves_a_terminate_its_time(sim):
    actors = {"sink": sink(done := [], 6), "closer": closer(ended := [], 6)}
    a = await sim.start("a", actors=actors)
    await a.cast("sink", "put", 0)
    await sim.stop("a")
    assert (done, len(ended)) == ([0], 1)


@pytest.mark.parametrize("timeout", [0.5, 3, 10])
@once
async def test_a_given_timeout_covers_both_phases(sim, timeout):
    actors = {
        "quick": closer(ended := []),
        "slow": closer([], 99),
        "sink": sink([], 99),
    }
    a = await sim.start("a", actors=actors)
    await a.cast("sink", "put", 0)
    began = sim.now
    await a.shutdown(timeout=timeout)
    assert ended
    assert sim.now - began <= timeout


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("supervised", [False, True])
@pytest.mark.parametrize(
    ("count", "seconds"), [(70, 0.08), (6, 1.2), (1, 6.5), (300, 0.0)]
)
@once
async def test_the_casts_of_many_terminates_are_handled(
    sim, supervised, count, seconds
):
    devices = {f"device{n}": closer([], seconds, to="sink") for n in range(count)}
    actors = {"sink": sink(done := [], 0.6, concurrent=True), **devices}
    await sim.start("a", actors={"top": supervising(actors)} if supervised else actors)
    await sim.stop("a")
    assert sorted(done) == sorted(devices)


@Promise("cast-is-handled")
@pytest.mark.parametrize("supervised", [False, True])
@pytest.mark.parametrize("before", [0, 5])
@once
async def test_a_cast_from_terminate_arrives_through_a_relay(sim, supervised, before):
    class Slow(GenServer):
        @cast
        async def put(self, n):
            await trio.sleep(1)
            await self.node.cast("sink", "put", n)

    actors = {"relay": Slow, "sink": sink(done := []), "closer": closer([], to="relay")}
    actors |= {f"device{n}": closer([], 0.9) for n in range(before)}
    await sim.start("a", actors={"top": supervising(actors)} if supervised else actors)
    await sim.stop("a")
    assert done == ["closer"]


@once
async def test_a_slow_terminate_gets_an_answer_behind_held_casts(sim):
    class Polite(GenServer):
        async def terminate(self, _):
            await self.node.cast("echo@a", "put", "bye")
            await until(lambda: "bye" in heard)
            heard.append("done")

    actors = {"ear": sink(heard := []), "slow": sink([], 0.5), "polite": Polite}
    a, b = await two_nodes(sim, {"echo": relay("ear@b")}, actors, disk=True)
    await b.cast("slow", "put", 0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sim.stop, "b")
        await trio.sleep(0.2)
        await a.cast("ear@b", "put", "held")
    assert heard == ["held", "bye", "done"]


@pytest.mark.parametrize("seconds", [0.001, 1000])
@once
async def test_the_cost_of_a_shutdown_is_linear_in_its_busy_actors(
    sim, seconds, monkeypatch
):
    class Stage(GenServer):
        @cast
        async def put(self, n):
            await trio.sleep(seconds * (1 + n % 7))
            await self.node.cast("sink", "put", n)

    def counting(name):
        function = getattr(Loop, name)
        monkeypatch.setattr(Loop, name, lambda p: (looks.append(p), function(p))[1])

    looks, costs = [], []
    counting("at_work")
    counting("work")
    a = await sim.start("a")
    for name, count in (("b", 100), ("c", 400)):
        stages = {f"stage{n}": Stage for n in range(count)}
        await sim.start(name, seeds=[a.address], actors={"sink": sink([]), **stages})
        await sim.converged()
        for n in range(3 * count):
            await a.cast(f"stage{n % count}@{name}", "put", n)
        await trio.sleep(0.002)
        looks.clear()
        await sim.stop(name)
        costs.append(len(looks) / count)
    assert costs[1] < 1.5 * costs[0]
