"""A single statement needs no thread, unless its answer is slow."""

import threading
from functools import partial

import pytest
import trio

from clusterkit.errors import StoreDown, StoreError
from clusterkit.store.engine import OneStatement
from clusterkit.store.postgres import exchange, plans
from tests.store.nodes import node_with

LOCKED = "select nextval('{}') from pg_advisory_xact_lock(31)"


def run(template, transaction, **parameters):
    return transaction.execute(template, **parameters), threading.current_thread()


@pytest.fixture
async def database(postgres_url):
    async with node_with(postgres_url) as node:
        yield node.store.database()


@pytest.fixture
def sequence(postgres):
    name = postgres.fresh_name()
    postgres.execute(f"create sequence {name}")
    return name


async def until_blocked(postgres):
    while not postgres.execute(
        "select 1 from pg_locks where objid = 31 and not granted"
    ):
        await trio.sleep(0.005)


async def test_the_loop_waits_for_one_statement_but_not_for_other_work(
    database, monkeypatch
):
    monkeypatch.setattr(exchange, "PATIENCE", 60)
    here = threading.current_thread()
    for kind, is_here in ((partial, False), (OneStatement, True)):
        (rows, thread), _ = await database.request(kind(run, "select 7"), "read")
        assert (rows, thread is here) == ([(7,)], is_here)


async def test_a_refused_statement_leaves_its_connection_usable(database):
    with pytest.raises(StoreError, match="division by zero") as raised:
        await database.request(OneStatement(run, "select 1 / 0"), "save")
    assert not isinstance(raised.value, StoreDown)  # it is not in doubt
    assert (await database.request(OneStatement(run, "select 7"), "save"))[0][0] == [
        (7,)
    ]
    assert database.retries == 0


async def test_a_slow_statement_goes_on_in_a_thread_and_runs_once(
    database, postgres, sequence, monkeypatch
):
    def finish(self, original=exchange.PgExchange.finish):
        other.execute("select pg_advisory_unlock(31)")
        original(self)

    monkeypatch.setattr(exchange.PgExchange, "finish", finish)
    with postgres.connect() as other:
        other.execute("select pg_advisory_lock(31)")
        work = OneStatement(run, LOCKED.format(sequence))
        (rows, thread), in_doubt = await database.request(work, "save")
    assert (rows, in_doubt) == ([(1,)], False)
    assert thread is not threading.current_thread()


async def test_a_cancelled_statement_keeps_its_place_and_gives_its_rows_to_no_other(
    database, postgres, sequence, monkeypatch
):
    monkeypatch.setattr(exchange, "PATIENCE", 60)
    work = OneStatement(run, LOCKED.format(sequence))
    with postgres.connect() as other:
        other.execute("select pg_advisory_lock(31)")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(database.request, work, "save")
            await until_blocked(postgres)
            nursery.cancel_scope.cancel()
        with pytest.raises(StoreDown) as raised:
            await database.request(OneStatement(run, "select 7"), "save", 0.02)
        assert raised.value.outcome == "not done"
    assert (await database.request(work, "save"))[0][0] == [(2,)]


async def test_a_save_whose_connection_ends_is_in_doubt(
    database, postgres, sequence, monkeypatch
):
    async def end_backend():
        await until_blocked(postgres)
        other.execute(
            "select pg_terminate_backend(pid, 60000) from pg_locks "
            "where objid = 31 and not granted"
        )
        other.execute("select pg_advisory_unlock(31)")

    monkeypatch.setattr(exchange, "PATIENCE", 60)
    with postgres.connect() as other:
        other.execute("select pg_advisory_lock(31)")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(end_backend)
            work = OneStatement(run, LOCKED.format(sequence))
            (rows, _), in_doubt = await database.request(work, "save")
    assert (rows, in_doubt) == ([(1,)], True)


async def test_a_column_of_one_item_arrives_as_an_array(database):
    query = "select :a::bigint[], :b::boolean[], :c::text[], :d::bytea[]"
    items = {"a": -(2**63), "b": True, "c": "ключ", "d": b""}
    rows = await database.read(query, **{name: (one,) for name, one in items.items()})
    assert rows == [tuple([one] for one in items.values())]


@pytest.mark.parametrize("size", [1, 2])
async def test_a_kept_plan_returns_the_rows_of_its_columns(database, size):
    query = """select *, cardinality(:b::bytea[]) from unnest(:a::text[], :b::bytea[])
        with ordinality as given (a, b, n)"""
    for word in ("first", "", "NULL"):
        rows = await database.read(query, a=(word,) * size, b=(b"\0",) * size)
        assert rows == [(word, b"\0", n + 1, size) for n in range(size)]


async def test_rows_do_not_hide_an_error_of_the_commit(database, postgres):
    name = postgres.fresh_name()
    postgres.execute(f"create table {name} (n bigint unique initially deferred)")
    insert = f"insert into {name} select * from unnest(:n::bigint[]) returning n"
    for _ in range(2):
        with pytest.raises(StoreError, match="duplicate key"):
            await database.request(OneStatement(run, insert, n=(1, 1)), "save")


async def test_prepared_statements_are_bounded_and_outlast_a_rollback(
    database, monkeypatch
):
    monkeypatch.setattr(plans, "MAX_PREPARED", 3)
    monkeypatch.setattr(plans, "MAX_AGE", 600)
    query = "select (:n::bigint[])[1] % {}, count(*) from pg_prepared_statements"
    for n in [2, 2, 2, 3, 4, 5, 6, 2]:
        [(rest, prepared)] = await database.read(query.format(n), n=(7,))
        assert (rest, prepared <= 3) == (7 % n, True)
        with pytest.raises(StoreError, match="nowhere"):
            await database.transact(partial(run, "select nowhere(:n::text[])", n=("",)))
    assert database.retries == 0


async def test_columns_by_index_leave_the_session_as_it_was(database):
    query = "select 1 / (:n::bigint[])[1], current_setting('enable_seqscan')"

    def by_index(n):
        return database.request(lambda t: t.execute_by_index(query, n=(n,)), "read")

    for _ in range(2):
        assert (await by_index(1))[0] == [(1, "off")]
        with pytest.raises(StoreError, match="division by zero"):
            await by_index(0)
        assert await database.read(query, n=(1,)) == [(1, "on")]
    assert database.retries == 0


async def test_a_read_by_index_whose_connection_ends_is_repeated(database, sequence):
    query = f"""select case when nextval('{sequence}') = (:n::bigint[])[1]
        then pg_terminate_backend(pg_backend_pid()) end"""
    rows, _ = await database.request(
        lambda t: t.execute_by_index(query, n=(1,)), "read"
    )
    assert (rows, database.retries) == ([(None,)], 1)


async def test_a_value_larger_than_the_buffers_goes_there_and_back(database):
    value = bytes(range(256)) * 30_000
    work = OneStatement(run, "select (:a::bytea[])[1]", a=(value,))
    for _ in range(2):
        assert (await database.request(work, "read"))[0][0] == [(value,)]


@pytest.mark.parametrize("mode", ["read", "save", "transaction"])
@pytest.mark.parametrize(
    "change", ["deallocate all", "alter table {} alter n type int8"]
)
async def test_a_prepared_statement_that_has_become_invalid_fails_no_request(
    database, postgres, monkeypatch, mode, change
):
    monkeypatch.setattr(plans, "MAX_AGE", 600)
    name = postgres.fresh_name()
    postgres.execute(f"create table {name} as select 0 as n")
    add = f"update {name} set n = n + (:n::bigint[])[1] returning n"
    kind = partial if mode == "transaction" else OneStatement
    for n in range(1, 6):
        if n == 4:
            await database.request(partial(run, change.format(name)), mode)
        (rows, _), in_doubt = await database.request(kind(run, add, n=(1,)), mode)
        assert (rows, in_doubt) == ([(n,)], False)
