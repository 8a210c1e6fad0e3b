"""Hosts find posts from SQL soon, and an idle host asks the store once a second."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from clusterkit import DurableEntity, TaskRun, task
from clusterkit.durable.posts import scan, sql_poller
from clusterkit.errors import StoreReadOnly
from clusterkit.store.database import Database
from clusterkit.store.search import index_build
from tests.durable.posts.backlogs import LATER, insert
from tests.durable.posts.logs import (
    STORE,
    Log,
    World,
    _world,  # noqa: F401 - a fixture
    once,
    start,
    tries_of,
)
from tests.durable.tables import opened
from tests.sim.rings import form
from tests.waiting import until

HAS_INDEX = "select 1 from sqlite_schema where name = 'ck_post_sql'"


class Clock(DurableEntity[int], kind="clock"):
    async def handle_reminder(self, reminder): ...

    @task(durable=True)
    async def ring(self, run: TaskRun) -> None: ...


class Watch(Clock, kind="watch"):
    pass


@pytest.fixture
def requests(monkeypatch):
    """The times of all requests to the store."""
    times, request = [], Database.request

    def counted(*args, **options):
        times.append(trio.current_time())
        return request(*args, **options)

    monkeypatch.setattr(Database, "request", counted)
    return times


async def count_in(requests, seconds):
    await trio.sleep(2)
    requests.clear()
    await trio.sleep(seconds)
    return len(requests)


async def delay_of(sim, item, key="to"):
    began = trio.current_time()
    insert(sim.store(STORE).execute, f"'{key}'", sender="sql", item=item)
    [time] = await until(lambda: tries_of(item), 5)
    return time - began


@once
async def test_one_request_a_second_serves_posts_reminders_and_alarms(sim, requests):
    await form(sim, "a", entities=[Log, Clock, Watch], store=STORE)
    await trio.sleep(10.5)
    assert await count_in(requests, 35) == 35


@once
async def test_polls_are_fast_for_an_hour_after_a_post_from_sql(sim, requests):
    await start(sim)
    insert(sim.store(STORE).execute, "'to'", item="from an entity")
    assert await count_in(requests, 2) == 2
    assert await delay_of(sim, "first") < 1.1
    assert max([await delay_of(sim, n) for n in range(3)]) < 0.15
    await sim.skip(3500)
    assert await count_in(requests, 2) > 15
    await sim.skip(100)
    assert await count_in(requests, 2) == 2
    assert await delay_of(sim, "again") < 1.1
    assert await delay_of(sim, "soon") < 0.15


@once
async def test_slow_polls_are_rarer(sim, requests):
    await start(sim)
    await delay_of(sim, "first")
    sim.store(STORE).latency(0.1)
    assert 10 < await count_in(requests, 10) <= 31


@pytest.mark.parametrize("blocked", ["sql", "other"])
@once
async def test_a_late_post_passes_the_blocked_ones_around_it(sim, blocked):
    await start(sim)
    execute = sim.store(STORE).execute
    key = "m" if blocked == "other" else "n"
    insert(execute, "'m'", due="wall_clock() + 290000000", sender=blocked)
    insert(execute, "'m'", 8000, sender=blocked)
    execute("delete from ck_post where id = 2000")
    await trio.sleep(1)
    insert(execute, f"'{key}'", sender="sql", item="late")
    execute("update ck_post set id = 2000 where id > 8001")
    await until(lambda: World.runs, 1.1)
    assert [run[0] for run in World.runs] == ["late"]


@once
async def test_a_post_does_not_wait_for_a_round_of_the_blocked_receivers(sim):
    await start(sim)
    post = partial(insert, sim.store(STORE).execute, "'k' || n", 6000, sender="sql")
    post(due="wall_clock() + 290000000")
    post()
    await trio.sleep(1.5)
    assert max([await delay_of(sim, n, "k3x") for n in range(3)]) < 0.15


@once
async def test_an_older_store_gets_the_index_with_its_first_post_from_sql(sim):
    await start(sim)
    execute = sim.store(STORE).execute
    execute("drop index ck_post_sql")
    await delay_of(sim, "first")
    await until(lambda: execute(HAS_INDEX), 1)


@once
async def test_polls_are_fast_also_if_the_index_cannot_be_built(
    sim, monkeypatch, caplog
):
    async def refuse(*_):
        raise StoreReadOnly("not the owner")

    monkeypatch.setattr(index_build, "build", refuse)
    await start(sim)
    sim.store(STORE).execute("drop index ck_post_sql")
    await delay_of(sim, "first")
    assert await delay_of(sim, "second") < 0.15
    assert caplog.text.count("create index if not exists ck_post_sql on ck_post") == 1


async def test_a_page_has_each_receiver_once(store_url):
    def fill(transaction):
        post = partial(insert, transaction.execute)
        post("'a'", 3, sender="sql")
        post("'a b'", 2, sender="sql")
        post("'a b'", due=LATER, sender="sql")
        post("'b'", due=LATER)
        post("'b'", sender="sql")
        post("'c'")
        post("'k' || (n + 1000)", scan.PAGE_SIZE, sender="sql")

    async with opened(store_url) as (_, database):
        await database.transact(fill)
        read = database.read_in_background
        first = await read(partial(sql_poller._receivers, "", ""))
        second = await read(partial(sql_poller._receivers, *first[-1][:2]))
    assert [row[1:] for row in first[:4]] == [
        ("a", 0),
        ("a b", 1),
        ("b", 0),
        ("k1001", 0),
    ]
    assert [row[1] for row in second] == ["k1997", "k1998", "k1999", "k2000"]
