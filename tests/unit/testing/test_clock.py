"""`clusterkit.now`, `sim.entity` and `sim.skip`; and actors that are plain objects."""

import asyncio  # noqa: TID251
import threading
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial
from math import inf, nan

import pytest
import trio

from clusterkit import (
    DurableEntity,
    Entity,
    GenServer,
    Supervisor,
    aio,
    call,
    cast,
    feed,
    now,
    task,
)
from clusterkit.errors import ConfigError, NodeDown
from clusterkit.testing import simulate, simulated
from tests.marks import few_seeds

DAY = timedelta(days=1)
MOMENT = timedelta(seconds=1)


@dataclass
class Plan:
    made: datetime = field(default_factory=now)
    charges: list[tuple[datetime, datetime, int]] = field(default_factory=list)


class Charging:
    @call
    async def begin(self, **times):
        await self.remind("charge", **times)

    @call
    def read(self):
        return self.state.charges

    async def handle_reminder(self, reminder):
        self.state.charges.append((reminder.due, now(), reminder.missed))


class Durable(Charging, DurableEntity[Plan], kind="plan"):
    @call
    def made(self):
        return self.state.made


class OnAsyncio(Charging, aio.DurableEntity[Plan], kind="plan"):
    pass


class Plain(Charging, Entity, kind="plan"):
    def __init__(self):
        self.state = Plan()

    @cast
    async def begin_soon(self):
        await self.remind("charge", after=DAY)

    def dump(self):
        return self.state.charges

    def load(self, value):
        self.state.charges = value


def assert_on_time(charges, count):
    assert len(charges) == count
    for due, seen, missed in charges:
        assert due <= seen < due + MOMENT
        assert missed == 0


# now


def test_now_is_the_real_time_outside_of_a_simulation():
    simulate(lambda sim: sim.skip(DAY))
    before, seen = datetime.now(UTC), []
    thread = threading.Thread(target=lambda: seen.append(now()))
    thread.start()
    thread.join()
    assert before <= seen[0] <= now() <= datetime.now(UTC)
    assert now().tzinfo is UTC


@pytest.mark.parametrize("base", [GenServer, aio.GenServer])
@few_seeds
async def test_now_is_the_clock_of_the_node(sim, base):
    class Clock(base):
        @call
        def plain(self):
            return now()

        @call
        async def waiting(self):
            return now()

    a, b = await sim.start("a", actors={"early": Clock}), await sim.start("b")
    await a.start("late", Clock)
    await b.meet(a.address)
    sim.set_clock("a", DAY)
    for node in a, b:
        for name in "early", "late":
            for handler in Clock.plain, Clock.waiting:
                seen = await node.ref(Clock, name, at="a").call(handler)
                assert abs(seen - now() - DAY) < MOMENT
    assert now().timestamp() == pytest.approx(sim.wall(), abs=1e-5)


@pytest.mark.parametrize("base", [DurableEntity, aio.DurableEntity])
def test_now_moves_within_a_turn_and_a_seed_repeats_it(base):
    class Watch(base[int], kind="watch"):
        @call
        def read(self):
            return [now() for _ in range(1000)]

    async def main(sim):
        watch = await sim.entity(Watch)
        for ahead in 0, -DAY, 36500 * DAY:
            sim.set_clock("watch", ahead)
            before = now()
            times = await watch.call(Watch.read)
            assert times == sorted(set(times))
            assert times[-1] - times[0] < timedelta(milliseconds=2)
            assert ahead or before <= times[0] < times[-1] <= now()
            sim.trace(str(times))

    assert simulate(main, seed=3) == simulate(main, seed=3)


@few_seeds
async def test_now_is_simulated_on_asyncio_and_in_its_threads(sim):
    async def look():
        return now(), await asyncio.to_thread(now)

    sim.set_clock("other", DAY)
    await sim.skip(DAY)
    assert await aio.run(look) == (now(), now())


# entity


@few_seeds
async def test_an_entity_gets_one_host_and_outlives_it(sim):
    plan = await sim.entity(Durable)
    await plan.call(Durable.begin, after=DAY)
    assert abs(await plan.call(Durable.made) - now()) < MOMENT
    other = await sim.entity(Durable, "other")
    assert (plan.name, other.name) == ("plan/test", "plan/other")
    assert list(sim.nodes) == ["plan"]
    await sim.crash("plan")
    await sim.skip(3 * DAY)
    plan = await sim.entity(Durable)
    await sim.skip(0)
    [(due, seen, _)] = await plan.call(Durable.read)
    assert seen - due >= 2 * DAY


@pytest.mark.parametrize("cls", [Durable, OnAsyncio])
@pytest.mark.parametrize("is_awake", [False, True])
@few_seeds
async def test_the_reference_of_a_crashed_node_raises(sim, cls, is_awake):
    plan = await sim.entity(cls)
    if is_awake:
        await plan.call(cls.read)
    await sim.crash("plan")
    await sim.restart("plan")
    with pytest.raises(NodeDown, match="this node has ended"):
        await plan.call(cls.read)


@few_seeds
async def test_two_kinds_reach_each_other_and_join_the_running_nodes(sim):
    class Shop(DurableEntity[Plan], kind="shop"):
        def __init__(self, key):
            self.customer = key

        @call
        async def sell(self):
            plan = self.node.entity(Durable, self.customer)
            await plan.post(Durable.begin, after=DAY)

    await sim.start("first", cookie="own", store="own.db")
    plan = await sim.entity(Durable, "ann")
    shop = await sim.entity(partial(Shop, "ann"))
    await shop.call(Shop.sell)
    await sim.skip(2 * DAY)
    assert_on_time(await plan.call(Durable.read), 1)
    assert sim.store("own.db").execute("select 1 from ck_state where kind = 'plan'")


@few_seeds
async def test_what_entity_refuses(sim):
    await sim.entity(Durable)
    with pytest.raises(ConfigError, match="plan hosts the kind 'plan' already"):
        await sim.entity(Plain)
    with pytest.raises(ConfigError, match="already"):
        await sim.entity(Durable, store="other.db")
    with pytest.raises(ConfigError, match="has no kind"):
        await sim.entity(type("Nameless", (Entity,), {}))
    with pytest.raises(ConfigError, match="Entity"):
        await sim.entity(GenServer)


# skip


@pytest.mark.parametrize("cls", [Plain, Durable, OnAsyncio])
@few_seeds
async def test_a_skip_delivers_each_reminder_at_its_time(sim, cls):
    plan, start = await sim.entity(cls), now()
    await plan.call(cls.begin, every=30 * DAY)
    await sim.skip(365 * DAY)
    assert_on_time(await plan.call(cls.read), 12)
    assert 365 * DAY <= now() - start < 365 * DAY + MOMENT
    assert sim.now < 3


@simulated
async def test_a_reminder_counts_from_the_skipped_clock_and_is_never_early(sim):
    plan = await sim.entity(Durable)
    await plan.call(Durable.read)
    sim.pause("plan")  # so that the host cannot read the store's clock anew
    await sim.skip(DAY)
    sim.resume("plan")
    await plan.call(Durable.begin, after=DAY)
    await sim.skip(DAY - 2 * MOMENT)
    assert await plan.call(Durable.read) == []
    await sim.skip(2 * MOMENT)
    assert_on_time(await plan.call(Durable.read), 1)


@simulated
async def test_a_skip_lets_a_cast_arrive_first(sim):
    plan = await sim.entity(Plain)
    await plan.cast(Plain.begin_soon)
    await sim.skip(2 * DAY)
    assert_on_time(await plan.call(Plain.read), 1)


@simulated
async def test_a_skip_waits_for_slow_hooks_on_several_hosts(sim):
    class Slow(Durable):
        async def handle_reminder(self, reminder):
            await super().handle_reminder(reminder)
            await trio.sleep(2)

    a = await sim.start("a", entities=[Slow], store="s.db")
    await sim.start("b", entities=[Slow], store="s.db", seeds=[a.address])
    await sim.converged()
    sim.store("s.db").latency(0.1)
    plans = [a.entity(Slow, key) for key in "wxyz"]
    for plan in plans:
        await plan.call(Slow.begin, every="0 8 * * *")
    await sim.skip(3 * DAY)
    for plan in plans:
        assert_on_time(await plan.call(Slow.read), 3)


@pytest.mark.parametrize("base", [DurableEntity, aio.DurableEntity])
@simulated
async def test_a_skip_waits_for_the_task_of_each_reminder(sim, base):
    sleep = trio.sleep if base is DurableEntity else asyncio.sleep

    class Reporter(Charging, base[Plan], kind="plan"):
        async def handle_reminder(self, reminder):
            await self.report.start(reminder.due)

        @task(durable=True)
        async def report(self, run, due):
            await sleep(0.5)
            async with run.turn():
                self.state.charges.append((due, now(), 0))

    plan = await sim.entity(Reporter)
    await plan.call(Reporter.begin, every=DAY)
    await sim.skip(3.5 * DAY)
    assert_on_time(await plan.call(Reporter.read), 3)


@few_seeds
async def test_a_task_without_an_end_holds_up_a_skip_for_a_minute(sim):
    class Listener(GenServer):
        async def init(self):
            await self.listen.start()

        @task
        async def listen(self, run):
            await trio.sleep_forever()

    await sim.start("a", actors={"listener": Listener})
    await sim.skip(DAY)
    assert 60 < sim.now < 61


@few_seeds
async def test_what_an_outage_holds_up_comes_afterwards(sim):
    plan = await sim.entity(Durable, store="s.db")
    await plan.call(Durable.begin, every=DAY)
    sim.store("s.db").down()
    await sim.skip(5.5 * DAY)
    sim.store("s.db").up()
    await sim.skip(0)
    assert [missed for *_, missed in await plan.call(Durable.read)] == [4]


@few_seeds
async def test_a_skip_ends_beside_a_job_that_hangs(sim):
    node = await sim.start("a", store="s.db")
    node.once("endless", lambda run: trio.Event().wait())
    await sim.skip(MOMENT)
    assert any("the skip waits for <JobRunner of" in line for line in sim.lines)


@simulated
async def test_a_skip_runs_each_job_once_at_its_time(sim):
    runs = []

    async def report(run):
        runs.append((run.due, now(), run.missed))
        await trio.sleep(1)

    for name in "ab":
        node = await sim.start(name, store="s.db")
        node.once("report", report, every="02:00")
    await sim.skip(7 * DAY)
    assert_on_time(runs, 7)
    assert sim.now < 20


@few_seeds
async def test_a_skip_repeats_a_post_after_each_pause(sim):
    tries = []

    class Busy(Durable):
        @call
        def take(self):
            tries.append(now())
            if len(tries) < 10:
                raise ValueError

    await (await sim.entity(Busy)).post(Busy.take)
    await sim.skip(DAY)
    assert len(tries) == 10
    assert 120 < (tries[-1] - tries[-2]).total_seconds() < 257
    assert sim.now < 10


@few_seeds
async def test_an_idempotency_key_expires_in_a_skip(sim):
    class Counter(DurableEntity[int], kind="counter"):
        @call
        def add(self):
            self.state += 1
            return self.state

    once = (await sim.entity(Counter)).idempotent("key")
    assert await once.call(Counter.add) == 1
    await sim.skip(timedelta(hours=1))
    assert await once.call(Counter.add) == 1
    await sim.skip(60 * DAY)
    assert await once.call(Counter.add) == 2


@pytest.mark.parametrize("duration", [-1, -DAY, inf, nan, "1d", None])
@few_seeds
async def test_a_skip_goes_forward_by_a_finite_time(sim, duration):
    with pytest.raises(ConfigError, match="skip takes seconds or a timedelta"):
        await sim.skip(duration)


# Plain objects

OF_ACTORS = [
    lambda a: a.node,
    lambda a: a.name,
    lambda a: a.ref,
    lambda a: a.caller,
    lambda a: a.exit(),
    lambda a: a.send_after(1, "tick"),
    lambda a: a.monitor("other"),
    lambda a: a.work.running,
    lambda a: a.work.start().send(None),
    lambda a: a.news.publish(1),
    lambda a: a.news.watchers,
]
OF_ENTITIES = [
    *OF_ACTORS,
    lambda a: a.key,
    lambda a: a.remind("x", after=1).send(None),
    lambda a: a.cancel_reminder("x").send(None),
    lambda a: a.list_reminders().send(None),
]
OF_PLAIN = [*OF_ENTITIES, lambda a: a.save().send(None)]
OF_DURABLE = [
    *OF_ENTITIES,
    lambda a: a.state,
    lambda a: setattr(a, "state", 1),
    lambda a: a.delete(),
    lambda a: a.message_id,
    lambda a: a.committed().send(None),
]


@pytest.mark.parametrize(
    ("base", "uses", "advice"),
    [
        (GenServer, OF_ACTORS, 'node.start("name", Mine)'),
        (aio.GenServer, OF_ACTORS, 'node.start("name", Mine)'),
        (Supervisor, [lambda a: a.start_child("x", Plain).send(None)], "node.start"),
        (Entity, OF_PLAIN, "sim.entity(Mine)"),
        (aio.Entity, OF_PLAIN, "sim.entity(Mine)"),
        (DurableEntity[int], OF_DURABLE, "sim.entity(Mine)"),
        (aio.DurableEntity[int], OF_DURABLE, "sim.entity(Mine)"),
    ],
)
def test_only_a_constructor_is_blamed_for_a_missing_node(base, uses, advice):
    class Mine(base):
        def __init__(self, use=None):
            if use:
                use(self)

        @task
        async def work(self, run): ...

        @feed
        def news(self) -> int: ...

    class Fixture:
        def __init__(self, use):
            use(Mine())

    for use in uses:
        with pytest.raises(AttributeError, match="not in __init__"):
            Mine(use)
        with pytest.raises(AttributeError, match="this Mine is a plain object") as e:
            Fixture(use)
        assert advice in str(e.value)
        assert "__init__" not in str(e.value)
