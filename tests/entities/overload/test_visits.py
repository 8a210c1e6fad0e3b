"""The rules by which a host visits its lanes hang no work, and keep cheap work going in a flood."""

import random
from collections import Counter, defaultdict
from functools import partial
from math import inf

import pytest
import trio

from clusterkit import DurableEntity, Entity, TaskRun, call, cast, saga
from clusterkit.entities.admission import admission
from clusterkit.errors import CallTimeout
from clusterkit.testing import simulate, simulated
from tests.entities.overload.drawn_mixes import arrivals
from tests.entities.overload.mixed_services import Core, running
from tests.promises import Promise

once = simulated(seeds=[0])


async def start(sim, *entities, **options):
    """Start a host, and return a member that calls it."""
    host = await sim.start("host", entities=entities, **options)
    web = await sim.start("web", seeds=[host.address])
    await sim.converged()
    return web


async def at_once(function, count):
    async with trio.open_nursery() as nursery:
        for key in range(count):
            nursery.start_soon(function, key)


async def offer(node, cls, dues, failed):
    async def get(key):
        try:
            await node.entity(cls, key).call(cls.get)
        except CallTimeout:
            failed[cls] += 1

    await at_times(get, dues)


async def at_times(function, dues):
    async def one(key):
        await trio.sleep(dues[key])
        await function(key)

    await at_once(one, len(dues))


@Promise("work-starts-at-once")
@pytest.mark.parametrize(
    "wasted", [admission.MAX_WASTED, inf], ids=["as it is", "by visits alone"]
)
@once
async def test_an_idle_host_answers_a_fan_out_after_a_burst_of_direct_calls(
    sim, wasted, monkeypatch
):
    monkeypatch.setattr(admission, "MAX_WASTED", wasted)

    class Product(Entity, kind="product"):
        @call
        async def price(self) -> None:
            await trio.sleep(0.01)

    class Cart(Entity, kind="cart"):
        @call
        async def total(self) -> None:
            await ask_prices(self.node, 20)

    async def ask_prices(node, count):
        await at_once(lambda key: node.entity(Product, key).call(Product.price), count)

    async def browse():
        """Single calls shrink the batches, so that the next burst has to wait."""
        for _ in range(6):
            await ask_prices(web, 1)
            await trio.sleep(1)

    web = await start(sim, Product, Cart)
    for _ in range(3):
        began = sim.now
        await web.entity(Cart, "ann").call(Cart.total)
        assert sim.now - began < 0.1
        await browse()
        await ask_prices(web, 50)
        await browse()


@once
async def test_work_begins_in_order_and_in_time_without_any_visit(sim, monkeypatch):
    monkeypatch.setattr(admission.Admission, "_visit_lanes", lambda *_, **__: None)
    notes, rests, outcomes = defaultdict(list), {}, {}

    class Diary(Entity, kind="diary"):
        @cast
        async def note(self, number: int) -> None:
            notes[self.key].append(number)
            await trio.sleep(0.01)

        @call
        async def read(self, key: int, deadline: float) -> None:
            rests[key] = deadline - sim.now
            await trio.sleep(0.01)

    async def read(key):
        timeout = 5 if key % 2 else 0.15
        ref = web.entity(Diary, f"read {key}").within(timeout)
        try:
            await ref.call(Diary.read, key, sim.now + timeout)
            outcomes[key] = "answered"
        except CallTimeout as error:
            outcomes[key] = error.outcome

    web = await start(sim, Diary)
    for number in range(10):
        for key in range(40):
            await web.entity(Diary, key).cast(Diary.note, number)
    await at_once(read, 100)
    with trio.fail_after(10):
        while sum(map(len, notes.values())) < 400:
            await trio.sleep(0.1)
    assert [*notes.values()] == [[*range(10)]] * 40
    assert {outcomes[key] for key in range(1, 100, 2)} == {"answered"}
    assert len(rests) < 100, "some calls should expire while they wait"
    assert min(rests.values()) > 0
    assert not any(outcomes[key] == "not run" for key in rests)


@Promise("flood-starves-nothing")
@once
async def test_cheap_calls_pass_a_flood_that_computes_and_then_awaits(sim):
    """This needs the rule that a visit stays with a lane of calls while its batch is open."""
    core, rng, failed = Core(sim, "host"), random.Random(0), Counter()

    class Page(Entity, kind="page"):
        @call
        async def get(self) -> None:
            core.compute(0.05)
            await trio.sleep(0.1)

    class User(Entity, kind="user"):
        @call
        async def get(self) -> None:
            await trio.sleep(0.02)

    web = await start(sim, Page, User)
    async with running([core]), trio.open_nursery() as nursery:
        nursery.start_soon(offer, web, Page, arrivals(rng, 1.3 / 0.05, 20), failed)
        nursery.start_soon(offer, web, User, arrivals(rng, 15, 20), failed)
    assert failed.keys() == {Page}


def test_serving_the_oldest_work_costs_slow_queries_nothing_in_a_flood(monkeypatch):
    """The loop is often free while the queries wait. That must not let more of the flood in."""

    async def main(sim, seed, failed):
        core, rng = Core(sim, "host"), random.Random(seed)

        class Page(Entity, kind="page"):
            @call
            async def get(self) -> None:
                await trio.sleep(0.03)
                core.compute(0.15)
                await trio.sleep(0.01)

        class User(Entity, kind="user"):
            @call
            async def get(self) -> None:
                await trio.sleep(0.2)

        web = await start(sim, Page, User)
        async with running([core]), trio.open_nursery() as nursery:
            nursery.start_soon(offer, web, Page, arrivals(rng, 10, 10), Counter())
            nursery.start_soon(offer, web, User, arrivals(rng, 15, 10), failed)

    def failed_queries():
        failed = Counter()
        for seed in range(8):
            simulate(partial(main, seed=seed, failed=failed), seed=seed)
        return failed.total()

    as_it_is = failed_queries()
    monkeypatch.setattr(admission, "MAX_WASTED", inf)
    assert as_it_is <= 1.1 * failed_queries()


async def orders_beside_an_import(sim, dues, seconds):
    """Note in `seconds` how long each saga takes, until 5 s after the last has begun."""
    core = Core(sim, "host")

    async def query() -> None:
        await trio.sleep(0.02)

    class Product(Entity, kind="product"):
        @call
        async def update(self) -> None:
            core.compute(0.05)

    class Order(DurableEntity[int], kind="order"):
        @saga(public=True)
        async def place(self, run: TaskRun, began: float) -> None:
            for number in range(5):
                await run.step(f"query {number}", query)
            seconds.setdefault(self.key, sim.now - began)

    async def keep_updating(key):
        while True:
            await web.entity(Product, key).call(Product.update)

    web = await start(sim, Product, Order, store="db")
    sim.store("db").latency(0.003)
    async with running([core]) as nursery:
        nursery.start_soon(at_once, keep_updating, 32)
        await at_times(
            lambda key: web.entity(Order, key).post(Order.place, sim.now), dues
        )
        await trio.sleep(5)


@Promise("flood-starves-nothing")
def test_sagas_keep_up_beside_an_import():
    """This needs the rule that calls wait for an open batch of background work, `_unended`."""
    begun = in_time = 0
    for seed in range(3):
        dues, seconds = arrivals(random.Random(seed), 10, 10), {}
        simulate(
            partial(orders_beside_an_import, dues=dues, seconds=seconds), seed=seed
        )
        begun += len(dues)
        in_time += sum(time < 5 for time in seconds.values())
    assert in_time >= 0.95 * begun
