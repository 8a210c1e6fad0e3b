"""What the engine assumes of psycopg beyond its documents, and a psycopg that differs."""

import sys
from contextlib import closing
from types import SimpleNamespace

import psycopg
import pytest
from psycopg.conninfo import conninfo_attempts, conninfo_to_dict
from psycopg.waiting import Wait

from clusterkit.errors import ConfigError
from clusterkit.store.engine import real_engine
from clusterkit.store.location import parse_location
from clusterkit.store.postgres import plans
from clusterkit.store.postgres.session import PgSession
from tests.store.nodes import node_with


def test_each_host_is_an_attempt_with_its_port_and_all_other_parameters():
    given = {"host": "/a,/b", "port": "1,2", "user": "me"}
    assert conninfo_attempts(given) == [
        {"host": "/a", "port": "1", "user": "me"},
        {"host": "/b", "port": "2", "user": "me"},
    ]


@pytest.mark.parametrize("waits_in", ["statement", "commit"])
def test_a_session_notices_silence(postgres, waits_in):
    """The server answers only once `on_silence` has released a lock."""
    blocked = "select 1 from pg_advisory_xact_lock(29)"
    session = PgSession.open(conninfo_to_dict(postgres.url()), 300)
    with closing(session), postgres.connect() as other:
        other.execute("select pg_advisory_lock(29)")
        session.on_silence = lambda _: None
        session.execute("set lock_timeout = '60s'")
        session.begin()
        # A cursor that outlives its transaction runs its query in the commit.
        if waits_in == "commit":
            session.execute(f"declare c cursor with hold for {blocked}")
        session.on_silence = lambda _: other.execute("select pg_advisory_unlock_all()")
        if waits_in == "statement":
            session.execute(blocked)
        session.commit()
        assert other.execute("select pg_advisory_unlock(29)").fetchone() == (False,)


async def test_a_psycopg_that_waits_elsewhere_is_refused(postgres_url, monkeypatch):
    monkeypatch.setattr(PgSession, "wait", psycopg.Connection.wait)
    with pytest.raises(ConfigError, match=r"version of psycopg.*Connection\.wait"):
        async with node_with(postgres_url):
            pass


def test_a_name_that_psycopg_lacks_is_not_reported_as_a_missing_driver(monkeypatch):
    for name in ("", ".engine", ".primary"):
        monkeypatch.delitem(sys.modules, f"clusterkit.store.postgres{name}")
    monkeypatch.delattr("psycopg.conninfo.conninfo_attempts")
    with pytest.raises(ConfigError, match=r"version of psycopg.*conninfo_attempts"):
        real_engine(parse_location("postgresql:///app"), 1)


@pytest.mark.parametrize(
    ("cast", "column"),
    [
        ("bigint", (0, -(2**63), 2**63 - 1)),
        ("boolean", (False, True)),
        ("text", ("", "NULL", 'ключ {"a",\\}')),
        ("bytea", (b"", b"\0\xff" * 40_000)),
    ],
)
async def test_a_tuple_arrives_as_an_array(postgres_url, cast, column):
    async with node_with(postgres_url) as node:
        rows = await node.store.database().read(f"select :a::{cast}[]", a=column)
    assert rows == [(list(column),)]


async def test_a_plan_for_small_batches_is_kept_but_not_for_long(
    postgres_url, monkeypatch
):
    """The function is called immutable, so the server evaluates it when it plans."""

    def planned_at(transaction, size):
        query = "select pg_temp.planned() from unnest(:a::bigint[]) limit 1"
        return transaction.execute(query, a=(1,) * size)[0][0]

    def work(transaction):
        transaction.execute(
            "create function pg_temp.planned() returns text immutable language plpgsql "
            "as 'begin return random()::text; end'"
        )
        *_, kept = (planned_at(transaction, 1) for _ in range(8))
        assert planned_at(transaction, 2) == kept
        assert planned_at(transaction, plans.MAX_ROWS + 1) != kept
        for _ in range(2):
            clock.now += 0.6 * plans.MAX_AGE
            latest = planned_at(transaction, 1)
        assert latest != kept

    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now)
    monkeypatch.setattr(plans, "time", clock)
    async with node_with(postgres_url) as node:
        await node.store.database().transact(work)


def test_a_lost_connection_leaves_no_exchange_to_the_garbage_collector(postgres):
    """It would go on with the exchange in any thread, and print its error."""
    session = PgSession.open(conninfo_to_dict(postgres.url()), 300)
    seen = []

    def exchange():
        try:
            session.pgconn.finish()
            yield Wait.R
        except psycopg.OperationalError as error:
            seen.append(error)
            raise

    with closing(session), pytest.raises(psycopg.OperationalError) as raised:
        session.wait(exchange())
    assert seen == [raised.value]
