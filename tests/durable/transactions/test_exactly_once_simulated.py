"""`ExactlyOnce` in posts, reminders and steps, on the simulator's engine."""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta
from functools import partial

import pytest
import trio
from sqlalchemy import text
from sqlalchemy.exc import IntegrityError

from clusterkit import aio
from clusterkit.errors import ConfigError
from clusterkit.testing import simulate
from tests.durable.transactions.simulated_shop import (
    OnTrio,
    Order,
    Sale,
    World,
    one_seed,
    open_shop,
    sell,
    sql,
)
from tests.promises import Promise
from tests.waiting import until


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


@Promise("sql-commits-once")
@pytest.mark.parametrize(
    "handler",
    [Order.by_post, Order.by_reminder, Order.by_step],
    ids=["post", "reminder", "step"],
)
def test_it_applies_once_after_each_kill(handler, sim_seed):
    outcomes = outcomes_of(handler, range(6 * sim_seed, 6 * sim_seed + 6))
    with Promise("sql-commits-once"):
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


@Promise("sql-commits-once")
@one_seed
async def test_one_id_twice_in_a_turn_is_refused(sim):
    order = await open_shop(sim)
    await order.call(Order.twice)
    first, refusal, suffixed = World.seen
    assert (first, suffixed) == (Sale(9), Sale(8))
    assert "add a suffix" in refusal


@Promise("sql-commits-once")
@one_seed
async def test_each_try_of_a_step_is_checked_and_a_random_id_is_refused(sim):
    order = await open_shop(sim)
    await order.call(Order.start_mistakes)
    await until(lambda: len(World.seen) == 7)
    await order.call(Order.use_random_id)
    await until(lambda: len(World.seen) == 9)
    seen = World.seen
    assert seen[:3] == seen[3:6]
    assert (seen[0], seen[2], seen[6]) == (Sale(9), Sale(8), Sale(7))
    assert "add a suffix" in seen[1]
    assert all("is random" in refusal for refusal in seen[7:])


@Promise("sql-commits-once")
@one_seed
async def test_a_post_inside_commits_or_rolls_back_with_the_sql(sim):
    order = await open_shop(sim)
    await order.call(Order.tell)
    assert World.seen == ["ValueError()", None]
    told = sim.nodes["host"].entity(Order, "told")
    await trio.sleep(5)
    assert (await told.call(Order.notes), await sql("select n from stock")) == ([7], 9)


@Promise("sql-commits-once")
@one_seed
async def test_a_hook_of_the_session_may_post_at_the_commit(sim):
    await (await open_shop(sim)).call(Order.tell_at_commit)
    assert await notes_of(sim.nodes["host"].entity(Order, "told")) == [7]


@one_seed
async def test_a_step_is_tried_again_while_the_database_lacks_something(sim):
    await (await open_shop(sim)).call(Order.start_telling)
    assert await notes_of(sim.nodes["host"].entity(Order, "told")) == [7]
    assert (World.runs, await sql("select n from stock")) == (3, 9)


@Promise("sql-commits-once")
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


@Promise("sql-commits-once")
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


@Promise("sql-commits-once")
@pytest.mark.parametrize(("minutes", "stock"), [(-1, 9), (1, 10)])
@one_seed
async def test_a_post_is_refused_from_the_age_of_30_days(sim, minutes, stock):
    async def post():
        async with World.sessions.begin() as db:
            await aio.using(db).entity(Order, "a").post(Order.try_once)

    await open_shop(sim)
    await sim.stop("host")
    await aio.run(post)
    await sim.skip(timedelta(days=30, minutes=minutes))
    await sim.restart("host")
    await until(lambda: World.seen)
    assert await sql("select n from stock") == stock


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
