"""Overlapping batches lock their rows in one order. A held row makes them meet halfway."""

from functools import partial

import pytest
import trio

from clusterkit.durable.reminders import reminder_rows
from clusterkit.durable.tables import Commit
from clusterkit.entities.reminders.rows import ReminderRow
from clusterkit.entities.reminders.sql import ChangeRequest, change_all
from clusterkit.errors import Stale
from tests.durable.tables import WAITING, commit, opened
from tests.waiting import until


async def meet(postgres, database, hold, *works):
    """Start each work when the last one waits or is done, then free the held row."""
    results = {}

    async def run(n):
        results[n] = await works[n]()

    with postgres.connect() as holder:
        holder.execute(f"begin; {hold.replace('ck_', database.location.prefix)}")
        async with trio.open_nursery() as nursery:
            for n in range(len(works)):
                nursery.start_soon(run, n)
                await until(
                    lambda n=n: len(postgres.execute(WAITING)) + len(results) > n
                )
            holder.rollback()
    return [results[n] for n in range(len(works))]


@pytest.fixture
def deadlocks(postgres):
    """Returns how many deadlocks the server has logged during the test."""
    log = postgres.folder / "log"
    before = log.stat().st_size
    return lambda: log.read_bytes()[before:].count(b"deadlock detected")


@pytest.mark.parametrize("knows_a", [True, False])
async def test_batches_of_two_hosts(postgres, postgres_url, deadlocks, knows_a):
    async with (
        opened(postgres_url) as (one, database),
        opened(postgres_url) as (two, _),
    ):
        version = await commit(one, "a", b"")
        first = {"a": version * knows_a, "m": 0, "z": 0}
        second = {"z": 0, "a": version}
        works = [
            partial(tables.commit, [Commit("k", *row, b"v") for row in rows.items()])
            for tables, rows in ((one, first), (two, second))
        ]
        hold = "insert into ck_state values ('k', 'm', 1, 1, null)"
        results = await meet(postgres, database, hold, *works)
    types = [type(result) for some in results for result in some]
    assert (deadlocks(), types.count(int), types.count(Stale)) == (0, 3, 2)


def reminders(names, due=1):
    return {name: [ReminderRow("k", "a", name, due, 0, 0, due)] for name in names}


@pytest.mark.parametrize(
    ("changes", "cleared"),
    [
        (reminders("za"), False),
        ({"z": [], "a": []}, False),
        (reminders("z"), True),
        ({}, True),
    ],
    ids=["set", "cancel", "clear and set", "clear"],
)
async def test_a_commit_and_the_scheduler_of_reminders(
    postgres, postgres_url, deadlocks, changes, cleared
):
    async with opened(postgres_url) as (tables, database):
        await commit(tables, "a", rows=reminder_rows("k", "a", reminders("zma")))
        requests = [ChangeRequest(("a", name), lambda old, _: old) for name in "amz"]
        rows = reminder_rows("k", "a", changes, cleared=cleared)
        await meet(
            postgres,
            database,
            "select from ck_reminder where name = 'm' for update",
            partial(database.transact, partial(change_all, "k", requests)),
            partial(commit, tables, "a", rows=rows),
        )
    assert deadlocks() == 0


async def test_a_commit_locks_only_the_reminders_that_it_changes(
    postgres, postgres_url
):
    async with opened(postgres_url) as (tables, database):
        await commit(tables, "a", rows=reminder_rows("k", "a", reminders("amz")))
        table = f"{database.location.prefix}reminder"
        with postgres.connect() as holder:
            holder.execute(f"begin; select from {table} where name = 'm' for update")
            changes = reminders("a", due=2) | {"z": []}
            await commit(tables, "a", rows=reminder_rows("k", "a", changes))
        left = await database.read("select name, due from ck_reminder order by name")
    assert left == [("a", 2), ("m", 1)]
