"""`ExactlyOnce` in posts, reminders and steps, on the simulator's engine."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

import pytest
import trio
from sqlalchemy import event, text
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import async_sessionmaker

from clusterkit import DurableEntity, TaskRun, aio, blocking, call, task
from clusterkit.errors import ConfigError
from clusterkit.testing import simulate, simulated
from tests.waiting import until

one_seed = simulated(seeds=[0])


@dataclass
class Sale:
    left: int


class World:
    """What the handlers use and see outside of their state."""

    sessions: async_sessionmaker
    once: aio.ExactlyOnce
    runs: int
    seen: list


async def sell(db) -> Sale:
    World.runs += 1
    return Sale(await db.scalar(text("update stock set n = n - 1 returning n")))


async def sell_and_post(db, *, fails=False) -> None:
    await sell(db)
    await aio.using(db).entity(Order, "told").post(Order.note, 7)
    if fails:
        raise ValueError


async def post_at_commit(db) -> None:
    def post(session):
        blocking.using(session).entity(Order, "told").post(Order.note, 7)

    event.listen(db.sync_session, "before_commit", post)


async def sell_and_post_elsewhere(db) -> Sale:
    sale, prefix = await sell(db), "ck_" if World.runs > 2 else "missing_"
    await aio.using(db, prefix=prefix).entity(Order, "told").post(Order.note, 7)
    return sale


async def attempt(key, function=sell, **options):
    try:
        World.seen.append(await World.once(key, function, **options))
    except (ConfigError, ValueError) as error:
        World.seen.append(repr(error))


class Order(aio.DurableEntity[list[int]], kind="order"):
    @call
    async def plain(self) -> None:
        async with World.sessions.begin() as db:
            self.state.append((await sell(db)).left)

    @call
    async def by_post(self) -> None:
        self.state.append((await World.once(self.message_id, sell)).left)

    @call
    async def by_reminder(self) -> None:
        await self.remind("sell", after=0.01)

    async def handle_reminder(self, reminder) -> None:
        await self.by_post()

    @call
    async def by_step(self) -> None:
        await self.checkout.start()

    async def take(self) -> Sale:
        return await World.once(self.message_id, sell)

    @task(durable=True)
    async def checkout(self, run: TaskRun) -> None:
        sale = await run.step("take", self.take)
        await run.update("note", self.note, sale.left)

    @call
    def note(self, left: int) -> None:
        self.state.append(left)

    @call
    def notes(self) -> list[int]:
        return self.state

    @call
    async def sale(self) -> Sale:
        return await self.take()

    @call
    async def twice(self) -> None:
        for key in (self.message_id, self.message_id, f"{self.message_id}/2"):
            await attempt(key)

    async def twice_and_fail(self) -> None:
        await self.twice()
        if len(World.seen) == 3:
            raise OSError

    @call
    async def tell(self) -> None:
        await attempt(self.message_id, sell_and_post, fails=True)
        await attempt(self.message_id, sell_and_post)

    @call
    async def tell_at_commit(self) -> None:
        await World.once(self.message_id, post_at_commit)

    @call
    async def start_telling(self) -> None:
        await self.telling.start()

    async def take_and_tell(self) -> Sale:
        return await World.once(self.message_id, sell_and_post_elsewhere)

    @task(durable=True)
    async def telling(self, run: TaskRun) -> None:
        await run.step("tell", self.take_and_tell)

    @call
    async def try_once(self) -> None:
        await attempt(self.message_id)

    @call
    async def start_mistakes(self) -> None:
        await self.mistakes.start()

    @task(durable=True)
    async def mistakes(self, run: TaskRun) -> None:
        await run.step("twice", self.twice_and_fail)
        async with run.turn():
            await attempt("fixed")
            await attempt(self.message_id)
            await attempt(f"{self.message_id}/stock")


class OnTrio(DurableEntity[list[int]], kind="on-trio"):
    @call
    def note(self, left: int) -> None:
        self.state.append(left)

    @call
    async def sale(self) -> Sale:
        return await aio.run(World.once, self.message_id, sell)


async def sql(*statements):
    async def run():
        async with World.sessions.begin() as db:
            for statement in statements:
                result = await db.execute(text(statement))
            return result.scalar() if result.returns_rows else None

    return await aio.run(run)


async def open_shop(sim, **options):
    World.sessions = async_sessionmaker(sim.store("db").engine())
    World.once = aio.ExactlyOnce(World.sessions, **options)
    World.runs, World.seen = 0, []
    await sql("create table stock (n integer)", "insert into stock values (10)")
    node = await sim.start("host", store="db", entities=[Order, OnTrio])
    return node.entity(Order, "a")


async def notes_of(order):
    with trio.fail_after(600):
        while not (notes := await order.call(Order.notes)):
            await trio.sleep(0.5)
    return notes


async def sell_through_a_kill(sim, handler, outcomes):
    order = await open_shop(sim)
    sim.store("db").latency(0.02)
    await order.post(handler)
    with trio.fail_after(10):
        while not World.runs:
            await trio.sleep(0.001)
    await trio.sleep(sim.seed % 6 * 0.034)
    node = await sim.restart("host")
    notes = await notes_of(node.entity(Order, "a"))
    outcomes.append((await sql("select n from stock"), notes, World.runs))


def outcomes_of(handler, seeds):
    outcomes = []
    for seed in seeds:
        body = partial(sell_through_a_kill, handler=handler, outcomes=outcomes)
        simulate(body, seed=seed)
    return outcomes


def test_plain_sql_applies_twice_after_some_kill():
    assert {stock for stock, *_ in outcomes_of(Order.plain, [0, 1])} == {8, 9}


@pytest.mark.parametrize(
    "handler",
    [Order.by_post, Order.by_reminder, Order.by_step],
    ids=["post", "reminder", "step"],
)
@pytest.mark.long
def test_it_applies_once_after_each_kill(handler, sim_seed):
    outcomes = outcomes_of(handler, range(6 * sim_seed, 6 * sim_seed + 6))
    assert all(outcome[:2] == (9, [9]) for outcome in outcomes), outcomes
    if sim_seed == 0:  # some kills come before the commit, and some after it
        assert {runs for *_, runs in outcomes} == {1, 2}


@one_seed
async def test_a_result_travels_without_register(sim):
    order = await open_shop(sim)
    other = await sim.start("other", seeds=[sim.nodes["host"].address])
    await sim.converged()
    assert await other.entity(Order, "a").call(Order.sale) == Sale(9)
    assert await order.call(Order.sale) == Sale(8)


@one_seed
async def test_one_id_twice_in_a_turn_is_refused(sim):
    order = await open_shop(sim)
    await order.call(Order.twice)
    first, refusal, suffixed = World.seen
    assert (first, suffixed) == (Sale(9), Sale(8))
    assert "add a suffix" in refusal


@one_seed
async def test_each_try_of_a_step_is_checked_and_a_random_id_is_refused(sim):
    order = await open_shop(sim)
    await order.call(Order.start_mistakes)
    await until(lambda: len(World.seen) == 9)
    seen = World.seen
    assert seen[:3] == seen[3:6]
    assert (seen[0], seen[2], seen[6]) == (Sale(9), Sale(8), Sale(7))
    assert "add a suffix" in seen[1]
    assert all("is random" in refusal for refusal in seen[7:])


@one_seed
async def test_a_post_inside_commits_or_rolls_back_with_the_sql(sim):
    order = await open_shop(sim)
    await order.call(Order.tell)
    assert World.seen == ["ValueError()", None]
    told = sim.nodes["host"].entity(Order, "told")
    await trio.sleep(5)
    assert (await told.call(Order.notes), await sql("select n from stock")) == ([7], 9)


@one_seed
async def test_a_hook_of_the_session_may_post_at_the_commit(sim):
    await (await open_shop(sim)).call(Order.tell_at_commit)
    assert await notes_of(sim.nodes["host"].entity(Order, "told")) == [7]


@one_seed
async def test_a_step_is_tried_again_while_the_database_lacks_something(sim):
    await (await open_shop(sim)).call(Order.start_telling)
    assert await notes_of(sim.nodes["host"].entity(Order, "told")) == [7]
    assert (World.runs, await sql("select n from stock")) == (3, 9)


@pytest.mark.parametrize("cls", [Order, OnTrio])
@one_seed
async def test_it_waits_for_earlier_turns(sim, cls):
    await open_shop(sim)
    order = sim.nodes["host"].entity(cls, "a")
    await order.call(cls.note, 1)
    sim.store("db").down(silent=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(order.call, cls.note, 2)
        await trio.sleep(0.1)
        nursery.start_soon(order.call, cls.sale)
        await trio.sleep(1)
        assert World.runs == 0
        sim.store("db").up()
    assert World.runs == 1


@one_seed
async def test_a_post_that_is_older_than_keep_is_refused(sim):
    await open_shop(sim, keep=timedelta(days=1))

    async def post():
        async with World.sessions.begin() as db:
            await aio.using(db).entity(Order, "a").post(Order.try_once)

    await sim.stop("host")
    await aio.run(post)
    await sim.skip(timedelta(days=2))
    await aio.run(post)
    await sim.restart("host")
    await until(lambda: len(World.seen) == 2)
    assert "older than keep" in World.seen[0]
    assert World.seen[1] == Sale(9)


@one_seed
async def test_rows_expire_in_virtual_time(sim):
    await open_shop(sim)
    await aio.run(World.once, "old", sell)
    await sim.skip(timedelta(days=31))
    await aio.run(aio.ExactlyOnce(World.sessions), "new", sell)
    assert await sql("select group_concat(id) from ck_once") == "new"


@one_seed
async def test_trio_and_nesting_are_refused(sim):
    await open_shop(sim)
    with pytest.raises(ConfigError, match=r"aio\.run"):
        await World.once("a", sell)
    with pytest.raises(ConfigError, match="the same db"):
        await aio.run(World.once, "a", lambda db: World.once("b", sell))


@one_seed
async def test_the_engine_has_savepoints_and_foreign_keys(sim):
    await open_shop(sim)
    await sql(
        "create table product (id integer primary key)",
        "create table line (product integer references product)",
    )

    async def work():
        async with World.sessions.begin() as db:
            await db.execute(
                text("insert into product values (:id)"), [{"id": 1}, {"id": 2}]
            )
            with suppress(IntegrityError):
                async with db.begin_nested():
                    await sell(db)
                    await db.execute(text("insert into line values (3)"))
            return [n async for (n,) in await db.stream(text("select id from product"))]

    assert await aio.run(work) == [1, 2]
    assert await sql("select n from stock") == 10
