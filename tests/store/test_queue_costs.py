"""Batches stay cheap in small tables without statistics, and beside an open transaction."""

# ruff: noqa: F811 - the fixture `store`

from types import SimpleNamespace

import pytest

from clusterkit.durable.answers import expiry
from clusterkit.durable.answers.statements import FORGOTTEN
from clusterkit.durable.posts.statements import POSTPONED, POSTPONED_NEW, TAKEN
from clusterkit.entities.reminders.table import ReminderTable
from clusterkit.sagas.statements import DELETED, UPDATED
from clusterkit.store import sweep
from tests.store.nodes import node_with
from tests.store.open_transactions import store  # noqa: F401

ROWS = 2000
ANSWERS = "ck_answer select 'k', 'k', n, n, ''"
POSTS = "ck_post select 'k', 'k', 0, n, 's', 0, 0, '', ''"
TASKS = "ck_task select 'k', 'k', n, 't', '', 'running', 0, 0, 0, ''"


def filled(store, rows, count=ROWS):
    session = store.session()
    session.execute(f"insert into {rows} from generate_series(1, {count}) n")
    return session


def transact_in(session):
    async def transact(work, **_):
        return work(session)

    return transact


@pytest.mark.parametrize(
    ("statement", "rows", "given"),
    [
        (FORGOTTEN, ANSWERS, lambda n: (str(n),)),
        (TAKEN, POSTS, lambda n: (0, n)),
        (POSTPONED_NEW, POSTS, lambda n: (0, n, 0, 0, "e")),
        (POSTPONED, POSTS, lambda n: (9, n, 9, 0, "e")),
        (DELETED, TASKS, lambda n: (n,)),
        (UPDATED, TASKS, lambda n: (n, "t", "running", 0, 0, 0, b"")),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
@pytest.mark.parametrize("statistics", ["none", "of dead rows"])
def test_a_commit_reads_only_its_own_rows_of_an_entity(
    store, statement, rows, given, statistics
):
    if statistics != "none":  # they say that the table is empty
        table = rows.split()[0]
        store.begin()
        filled(store, rows, 6000).execute(f"delete from {table}; analyze {table}")
    session = filled(store, rows, 6000)  # a scan of a smaller table is cheap
    session.execute("reset all")
    sql = f"""with won (kind, key, version, stamp) as materialized (select 'k', 'k', 1, 1),
        changed as ({statement.postgres}) select"""
    with store.index_entries(session) as counts:
        session.execute(sql, **statement.arrays([(1, *given(n)) for n in range(1, 51)]))
    assert counts[0] <= (4 if statistics == "none" else 8) * 50


async def test_a_prune_passes_no_removed_row_again(store, monkeypatch):
    monkeypatch.setattr(sweep, "STEP", 100)
    session = filled(store, ANSWERS)
    with store.index_entries(session) as counts:
        database = SimpleNamespace(transact=transact_in(session))
        expired = expiry._EXPIRED._replace(values={"past": 1 << 61})
        await expired.remove_expired(database)
    assert session.execute("select from ck_answer") == []
    assert counts[0] < 2 * ROWS


async def test_claims_pass_few_claimed_rows_and_return_for_an_earlier_one(
    store, sqlite_url
):
    session = filled(store, "ck_reminder select 'k', n, 'r', n, 0, 0, n")
    async with node_with(sqlite_url) as node:
        table = ReminderTable(node.store.database(), "k", None, print)
        await table.guard.read()
    table._database = SimpleNamespace(transact=transact_in(session))
    with store.index_entries(session) as counts:
        claimed = [one for _ in range(20) for one in await table.claim(100)]
    assert len({*claimed}) == ROWS
    assert counts[0] < 6 * ROWS
    session.execute("insert into ck_reminder values ('k', 'late', 'r', 1, 0, 0, 1)")
    assert ("late", "r") in await table.claim(9999) | await table.claim(9999)
