"""A quick statement needs no cancel scope, and yet every wait of a request ends."""

from functools import partial
from math import inf

import pytest
import trio

from clusterkit.errors import StoreDown
from clusterkit.store import pool, time_limit
from clusterkit.store.engine import OneStatement
from clusterkit.store.postgres import exchange
from clusterkit.store.time_limit import BRIEF, TimeLimit
from tests.store.nodes import node_with, together

SILENT = "select 1 from pg_advisory_xact_lock(32)"
TRICKLING = """do $$ begin while not pg_try_advisory_xact_lock(32) loop
  raise warning 'not yet'; perform pg_sleep(0.002); end loop; end $$"""


def run(template, transaction):
    return transaction.execute(template)


@pytest.fixture
async def database(postgres, postgres_url, monkeypatch):
    """A store whose lock 32 is taken, and where even a short limit is lazy."""
    monkeypatch.setattr(time_limit, "BRIEF", 0.01)
    async with node_with(postgres_url, timeout=3600) as node:
        with postgres.connect() as other:
            other.execute("select pg_advisory_lock(32)")
            yield node.store.database()


def test_the_reaper_ends_a_silent_wait_in_the_time_that_a_limit_counts():
    assert pool.SPARE / 4 + exchange.PATIENCE <= BRIEF


@pytest.mark.parametrize(("before", "rest"), [(0, 5), (0.2, 4.8), (60, 5 - BRIEF)])
async def test_the_time_before_arming_counts_but_a_stall_does_not(
    autojump_clock, before, rest
):
    with TimeLimit(5, trio.current_time(), is_lazy=True) as limit:
        await trio.sleep(before)
        limit.arm()
        await trio.sleep_forever()
    assert trio.current_time() == pytest.approx(before + rest)


async def test_a_short_limit_is_armed_at_once(autojump_clock):
    with TimeLimit(BRIEF, trio.current_time(), is_lazy=True):
        await trio.sleep(60)
    assert trio.current_time() == pytest.approx(BRIEF)


async def test_a_quick_statement_has_no_deadline(database, monkeypatch):
    def deadline(transaction):
        transaction.execute("select 1")
        return trio.current_effective_deadline()

    monkeypatch.setattr(exchange, "PATIENCE", inf)
    found, _ = await database.request(OneStatement(deadline), "save", 1)
    assert found == trio.current_effective_deadline()


@pytest.mark.parametrize(
    ("kind", "text", "patience"),
    [(OneStatement, SILENT, 0), (OneStatement, TRICKLING, inf), (partial, SILENT, inf)],
    ids=["silent", "trickling", "in a thread"],
)
async def test_a_slow_save_and_the_one_behind_it_time_out(
    database, monkeypatch, kind, text, patience
):
    monkeypatch.setattr(exchange, "PATIENCE", patience)
    with pytest.raises(StoreDown, match="no answer") as slow:
        await database.request(kind(run, text), "save", 0.05)
    assert slow.value.outcome == "unknown" or kind is partial  # it may not have begun
    with pytest.raises(StoreDown, match="no answer") as queued:
        await database.request(kind(run, text), "save", 0.05)
    assert (queued.value.outcome, slow.value.outcome).count("unknown") <= 1


async def test_statements_that_fail_quickly_time_out(database):
    work = OneStatement(run, "do $$ begin raise serialization_failure; end $$")
    with pytest.raises(StoreDown, match="not available"):
        await database.request(work, "save", 0.05)


async def test_the_end_of_the_node_stops_an_exchange(database, postgres, monkeypatch):
    async def cut():
        waiters = "select 1 from pg_locks where objid = 32 and not granted"
        while not postgres.execute(waiters):
            await trio.sleep(0.005)
        database.cut()

    monkeypatch.setattr(exchange, "PATIENCE", inf)
    error, _ = await together(
        database.request(OneStatement(run, SILENT), "save"), cut()
    )
    assert (error.outcome, "is closed" in str(error)) == ("unknown", True)
