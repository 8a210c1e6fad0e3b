"""On a busy host the types of work take turns, and those of plain entities, too."""

from collections import Counter

import pytest
import trio

from clusterkit import DurableEntity, Entity, TaskRun, call, cast, saga
from clusterkit.errors import ClusterError
from clusterkit.testing import simulated
from tests.entities.overload.busy_hosts import Shop, hold
from tests.promises import Promise

once = simulated(seeds=[0])


class Worker(Entity, kind="worker"):
    @call
    async def chain(self, rest: int) -> None:
        hold(0.05)
        if rest:
            await self.node.entity(Worker, f"{self.key}+").call(Worker.chain, rest - 1)

    @cast
    async def work(self, holds: float, waits: float = 0) -> None:
        hold(holds)
        await trio.sleep(waits)

    @call
    async def ping(self) -> None:
        pass


class Ticker(Entity, kind="ticker"):
    async def init(self) -> None:
        self.send_after(0.2, None)

    async def handle_info(self, message) -> None:
        self.send_after(0.2, None)

    @call
    async def ping(self) -> None:
        pass


async def start(sim, *entities, hosts="a"):
    """Start the hosts, and return a member that calls them."""
    seeds = []
    for name in hosts:
        seeds.append((await sim.start(name, entities=entities, seeds=seeds)).address)
    web = await sim.start("web", seeds=seeds)
    await sim.converged()
    return web


async def ping_all(web, cls, count):
    async with trio.open_nursery() as nursery:
        for key in range(count):
            nursery.start_soon(web.entity(cls, f"idle {key}").call, cls.ping)


@Promise("answers-at-capacity")
@pytest.mark.parametrize("hosts", ["a", "abc"])
@once
async def test_overload_breaks_no_chain_of_plain_calls(sim, hosts):
    web, outcomes = await start(sim, Worker, hosts=hosts), Counter()

    async def send(key):
        try:
            await web.entity(Worker, key).call(Worker.chain, 2)
            outcomes["answered"] += 1
        except ClusterError as error:
            outcomes[type(error).__name__] += 1

    began = sim.now
    async with trio.open_nursery() as nursery:
        for key in range(200):  # twice what the loop can do
            await trio.sleep(max(began + key * 0.075 - sim.now, 0))
            nursery.start_soon(send, key)
    assert outcomes.keys() == {"answered", "CallTimeout"}
    assert outcomes["answered"] > 80
    kinds = [sim.nodes[name]._runtime.entities.kinds["worker"] for name in hosts]
    assert not any(kind.crashed for kind in kinds)


@Promise("work-starts-at-once")
@pytest.mark.parametrize(
    "base", [Entity, DurableEntity[None]], ids=["plain", "durable"]
)
@once
async def test_an_idle_host_delays_no_call(sim, base):
    class Clock(base, kind="clock"):
        @call
        async def read(self) -> float:
            return sim.now

    node = await sim.start("a", entities=[Clock], store="db")
    clock = node.entity(Clock, "k")
    await clock.call(Clock.read)
    for _ in range(2):
        await trio.sleep(1)
        sent = sim.now
        assert await clock.call(Clock.read) == sent


@Promise("work-starts-at-once")
@pytest.mark.parametrize("cls", [Worker, Ticker])
@once
async def test_a_cheap_burst_needs_few_turns_beside_hot_keys(sim, cls):
    web = await start(sim, Worker, Ticker)
    await ping_all(web, cls, 300)
    for number in range(400):
        await web.entity(Worker, number % 16).cast(Worker.work, 0.02)
    await trio.sleep(2)
    began = sim.now
    await ping_all(web, cls, 300)
    assert sim.now - began < 1


@Promise("work-starts-at-once")
@pytest.mark.parametrize(
    ("work", "waits"), [("ask", 2), ("ask", 0), ("tell", 2), ("timer", 2), ("step", 2)]
)
@once
async def test_a_burst_that_leaves_the_loop_free_begins_within_moments(
    sim, work, waits
):
    """One piece waits for nothing. The batches of a burst grow, so it needs few of them."""
    begun = []

    async def piece() -> None:
        begun.append(sim.now)
        if waits:
            await trio.sleep(waits)

    class Quick(DurableEntity[None] if work == "step" else Entity, kind="quick"):
        @call
        async def ask(self) -> None:
            await piece()

        @cast
        async def tell(self) -> None:
            await piece()

        @call
        async def timer(self) -> None:
            self.send_after(due - sim.now, None)

        async def handle_info(self, _) -> None:
            await piece()

        if work == "step":

            @saga(public=True)
            async def step(self, run: TaskRun) -> None:
                await trio.sleep(due - sim.now)
                await run.step("piece", piece)

    async def send(key):
        ref = node.entity(Quick, key)
        if work in ("ask", "tell"):
            await trio.sleep(due - sim.now)
        verb = {"tell": ref.cast, "step": ref.post}.get(work, ref.call)
        await verb(getattr(Quick, work))

    node = await sim.start("a", entities=[Quick], store="db")
    for keys, moments in (["first"], 0.01), (range(200), 0.08):
        begun.clear()
        due = sim.now + 2
        async with trio.open_nursery() as nursery:
            for key in keys:
                nursery.start_soon(send, key)
        await trio.sleep(due + 4 - sim.now)
        assert len(begun) == len(keys)
        assert max(begun) - due < moments


@once
async def test_a_slow_message_behind_a_call_is_no_sign_of_overload(sim):
    web = await start(sim, Worker)
    await ping_all(web, Worker, 1)
    admission = sim.nodes["a"]._runtime.entities.admission
    async with trio.open_nursery() as nursery:
        for key in range(40):
            nursery.start_soon(web.entity(Worker, key).call, Worker.ping)
        await trio.testing.wait_all_tasks_blocked()
        for key in range(40):
            await web.entity(Worker, key).cast(Worker.work, 0, 6)
    await trio.sleep(5.9)
    async with trio.open_nursery() as nursery:
        for key in range(40, 60):
            nursery.start_soon(web.entity(Worker, key).call, Worker.chain, 0)
    assert admission.waiting_calls.overload is None


@pytest.mark.parametrize("place", ["first", "between"])
@once
async def test_the_code_of_sagas_leaves_the_loop_free(sim, place):
    ran, watcher = [], Shop()

    def compute(key, here):
        if here == place:
            hold(0.02)
            ran.append(key)

    class Report(DurableEntity[None], kind="report"):
        @saga(public=True)
        async def write(self, run: TaskRun) -> None:
            if self.key not in ran:  # a simulation starts each saga again
                compute(self.key, "first")
            await run.sleep("together", 5)
            if self.key not in ran:
                compute(self.key, "between")

    node = await sim.start("a", entities=[Report], store="db")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watcher.watch_loop)
        for key in range(150):
            nursery.start_soon(node.entity(Report, key).post, Report.write)
        while len(ran) < 150:
            await trio.sleep(0.1)
        nursery.cancel_scope.cancel()
    assert watcher.longest_pause < 0.6
