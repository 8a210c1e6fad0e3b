"""`keep_casts=True`: queued casts outlive the instance."""

from __future__ import annotations

import pytest
import trio

from clusterkit import DurableEntity, Entity, GenServer, Supervisor, call, cast
from clusterkit.errors import (
    ActorDown,
    CallTimeout,
    ConfigError,
    MailboxFull,
    NodeDown,
    NodeUnknown,
    OutboxFull,
    RemoteFault,
)
from tests.promises import Promise

from .programs import Actor, Event, Program, Source
from .scenes import once, restarts, until
from .world import breaches_of


def worker(done, **keywords):
    class Worker(GenServer, **keywords):
        @cast
        async def put(self, n):
            await trio.sleep(0.01)
            if n == "exit":
                self.exit()
            elif n == "bad":
                raise ValueError(n)
            elif n == "away":
                raise NodeDown("b is down")
            else:
                done.append(n)

        @call
        async def ask(self):
            return len(done)

    return Worker


async def put_all(node, casts, to="worker"):
    for n in casts:
        await node.cast(to, "put", n)


def names(node):
    return {actor.name for actor in node.statistics().actors}


@Promise("lost-cast-leaves-trace")
@Promise("casts-survive-crash")
@pytest.mark.parametrize("end", ["bad", "exit"])
@pytest.mark.parametrize("keeps", [True, False])
@once
async def test_the_keyword_decides_whether_queued_casts_survive(sim, end, keeps):
    done = []

    class Inherits(worker(done, keep_casts=keeps)):
        pass

    a = await sim.start("a", actors={"worker": Inherits})
    await put_all(a, [1, end, 2, 3])
    await trio.sleep(1)
    assert done == ([1, 2, 3] if keeps else [1])
    assert a.statistics().dropped == ({} if keeps else {"actor_ended": 2})


@Promise("few-crashes-tolerated")
@Promise("casts-survive-crash")
@pytest.mark.parametrize("base", [GenServer, Entity, DurableEntity[int]])
@pytest.mark.parametrize("sender", ["a", "b"])
@once
async def test_a_few_bad_casts_cost_only_themselves(sim, sender, base):
    done = []

    class Worker(base, **{"keep_casts": True} if base is GenServer else {}):
        @cast
        async def put(self, n):
            await trio.sleep(0.01)
            if n == "bad":
                raise ValueError(n)
            done.append(n)

    if base is GenServer:
        to, options = "worker@a", {"actors": {"worker": Worker}}
    else:
        to, options = "worker/1", {"entities": {"worker": Worker}, "store": "db"}
    a = await sim.start("a", **options)
    await sim.start("b", seeds=[a.address])
    await sim.converged()
    await put_all(sim.nodes[sender], [1, "bad", 2, 3, *["bad"] * 10, 4, 5], to)
    await until(lambda: 5 in done, within=30)
    assert done == [1, 2, 3, 4, 5]


def test_the_keyword_takes_only_a_bool():
    with pytest.raises(ConfigError, match="True or False"):
        worker([], keep_casts="yes")


@Promise("casts-survive-crash")
@once
async def test_they_survive_a_sibling_and_a_failed_init(sim):
    inits = []

    done = []

    class Flaky(worker(done, keep_casts=True)):
        async def init(self):
            inits.append(1)
            if len(inits) == 2:
                raise OSError

    class Parent(Supervisor):
        strategy = "one_for_all"

        async def init(self):
            await self.start_child("other", worker([]))
            await self.start_child("worker", Flaky)

    a = await sim.start("a", actors={"parent": Parent})
    await put_all(a, range(10))
    await put_all(a, ["bad"], to="other")
    await trio.sleep(1)
    assert (done, len(inits)) == (list(range(10)), 3)


@Promise("few-crashes-tolerated")
@once
async def test_crashes_by_kept_casts_end_no_actor_and_fail_no_call(sim):
    a = await sim.start("a", actors={"worker": worker(done := [], keep_casts=True)})
    await put_all(a, ["bad"] * 10 + [1])
    with pytest.raises(ActorDown):  # it was queued at the crash that counts
        await a.call("worker", "ask")
    assert await a.call("worker", "ask") == 1
    assert (done, restarts(a)) == ([1], 10)


@Promise("lost-cast-leaves-trace")
@Promise("casts-survive-crash")
@Promise("few-crashes-tolerated")
@once
async def test_after_20_crashes_in_a_row_the_other_kept_casts_are_dropped(sim):
    a = await sim.start("a", actors={"worker": worker(done := [], keep_casts=True)})
    await put_all(a, ["bad"] * 100)
    await trio.sleep(0.1)
    await put_all(a, [1])
    await trio.sleep(1)
    assert (done, restarts(a)) == ([1], 21)
    assert a.statistics().dropped == {"actor_ended": 79}


@Promise("casts-survive-crash")
@once
async def test_many_bad_casts_between_good_ones_cost_only_themselves(sim):
    a = await sim.start("a", actors={"worker": worker(done := [], keep_casts=True)})
    for n in range(30):
        await put_all(a, ["bad", n])
    await until(lambda: 29 in done or a.statistics().dropped)
    assert (done, restarts(a)) == (list(range(30)), 30)


@Promise("casts-survive-crash")
@pytest.mark.parametrize("concurrent", [False, True])
@pytest.mark.parametrize("begins", ["init", "timer"])
@once
async def test_a_loop_of_casts_to_itself_ends_with_its_instance(
    sim, begins, concurrent
):
    strays = []

    class Looper(worker([], keep_casts=True)):
        async def init(self):
            self.token = object()
            if begins == "timer":
                self.send_after(0, None)
            else:
                await self.handle_info(None)

        async def handle_info(self, _):
            await self.ref.cast(Looper.spin, id(self.token))

        @cast(concurrent=concurrent)
        async def spin(self, token):
            strays.append(token != id(self.token))
            tokens.append(self.token)
            await trio.sleep(0.004)
            await self.ref.cast(Looper.spin, token)

    tokens = []
    a = await sim.start("a", actors={"worker": Looper})
    for _ in range(2):
        await trio.sleep(0.1)
        await put_all(a, ["bad"])
    await trio.sleep(0.1)
    assert restarts(a) == 2
    assert set(strays) == {False}


@Promise("casts-survive-crash")
@once
async def test_other_casts_of_an_actor_are_no_loop_of_its_own(sim):
    done = []

    class Busy(worker(done, keep_casts=True)):
        async def init(self):
            if self.name == "starter":
                await put_all(self.node, ["bad", "of another's init"])

        @cast
        async def pass_on(self):
            await put_all(self.node, ["bad", "of its own handler"])

    a = await sim.start("a", actors={"worker": Busy, "starter": Busy})
    await trio.sleep(1)
    await put_all(a, ["bad"])  # so the next cast is the first after an `init`
    await a.cast("worker", "pass_on")
    await trio.sleep(1)
    assert done == ["of another's init", "of its own handler"]


def passed_on(text):
    return RemoteFault("NodeDown", text)


async def outlasts(sim, error, seconds, intensity=(3, 5.0)):
    """Return whether an actor handles a waiting cast after an error has crashed it so long."""
    done, back = [], None

    class Needy(worker(done, keep_casts=True)):
        async def init(self):
            if back and sim.now < back:
                raise error("away")

        @cast
        async def fail(self):
            raise error("away")

    Needy.intensity = intensity
    a = await sim.start("a", actors={"worker": Needy})
    back = sim.now + seconds
    await a.cast("worker", "fail")
    await put_all(a, [1])
    await trio.sleep(seconds + 2.5)
    return done == [1]


@Promise("few-crashes-tolerated")
@pytest.mark.parametrize(
    "error",
    [ActorDown, CallTimeout, MailboxFull, NodeDown, NodeUnknown, OutboxFull, passed_on],
)
@once
async def test_an_outage_of_nearly_30_s_ends_no_actor(sim, error):
    assert await outlasts(sim, error, 29.9)


@Promise("few-crashes-tolerated")
@Promise("supervisor-keeps-restarting")
@pytest.mark.parametrize("intensity", [(3, 5.0), (3, 5.0, 2.0)])
@once
async def test_only_an_actor_with_pauses_outlasts_a_longer_outage(sim, intensity):
    is_paused = len(intensity) == 3
    assert await outlasts(sim, NodeDown, 32.1, intensity) == is_paused


@Promise("few-crashes-tolerated")
@once
async def test_an_outage_pauses_the_actor_and_ends_it_after_30_s(sim):
    a = await sim.start("a", actors={"worker": worker(done := [], keep_casts=True)})
    await put_all(a, ["away"] * 8 + [1])
    await trio.sleep(1)
    assert restarts(a) < 7
    await until(lambda: done)
    began = sim.now
    while "worker" in names(a):
        await put_all(a, ["away"])
        await trio.sleep(1)
    assert 20 < sim.now - began < 70


@Promise("few-crashes-tolerated")
@once
async def test_each_outage_has_its_own_30_s(sim):
    a = await sim.start("a", actors={"worker": worker(done := [], keep_casts=True)})
    for n in range(3):
        await put_all(a, ["away"] * 6 + [n])
        await trio.sleep(31)
    assert done == [0, 1, 2]


@Promise("casts-survive-crash")
@once
async def test_a_restarting_actor_begins_no_concurrent_cast(sim):
    done = []

    class Busy(worker(done, keep_casts=True)):
        @cast(concurrent=True)
        async def work(self, n):
            await trio.sleep(3)
            done.append(n)

    a = await sim.start("a", actors={"worker": Busy})
    for n in range(15):
        await a.cast("worker", "work", n)
        await put_all(a, ["exit"] * (n == 0))
        await trio.sleep(1)
    await until(lambda: len(done) == 15, within=10)
    assert restarts(a) == 1


@Promise("casts-survive-crash")
def test_they_survive_an_exit_beside_a_loop_of_casts_while_the_node_leaves():
    worker = Actor("w0", "c", calls="desk@a", loop="init", keep=True, exits=(2,))
    sources = Source(via="c", to="w0", count=3), Source(via="a", to="w0", count=1)
    leave = Event(kind="leave", node="c", after=0.32)
    program = Program(94000006, ("a", "b", "c"), (worker,), sources, (leave,))
    assert not breaches_of(program)
