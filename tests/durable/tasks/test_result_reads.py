"""A batch of waits for results reads the records of an entity once."""

from contextlib import closing

from clusterkit.sagas.result_waits import _select_latest
from clusterkit.store.setup.preparation import prepare, prepare_addition
from clusterkit.store.setup.schema import ADDITIONS
from tests.store.limits.queues import in_memory, transaction_of
from tests.store.nodes import node_with

NUMBERS = "with recursive each (n) as (select 0 union all select n + 1 from each where n < :last)"
OUTCOMES = """insert into ck_task_outcome
(kind, key, name, task_key, id, outcome, at, expires, error_type, error_message, steps)
select 'job', 'k', 'work', 't' || n, n, 'done', 0, 2 * {wall}, '', '', :empty from each"""
RECORDS = """insert into ck_task
select 'job', 'k', n, 'work/steps', 't' || n, 'parked', 1, 0, 0, :empty from each where n > 0"""


def read(transaction, last):
    """Let all tasks but the first run again, and ask for each."""
    prepare(transaction, "test")
    for addition in ADDITIONS:
        prepare_addition(addition, transaction, "test")
    for insert in OUTCOMES, RECORDS:
        transaction.execute(f"{NUMBERS} {insert}", last=last, empty=b"")
    transaction.execute("analyze ck_task")
    wanted = [("job", "k", "work", f"t{n}", "", 0, 0) for n in range(last + 1)]
    assert [row[0] for row in _select_latest(wanted, transaction)] == [1]


def test_in_sqlite():
    def cost(last):
        with closing(in_memory()) as connection:
            transaction, ticks = transaction_of(connection), []
            connection.set_progress_handler(lambda: ticks.append(1), 10)
            read(transaction, last)
            return len(ticks)

    assert cost(1000) < 12 * cost(100)


async def test_in_postgres(postgres_url):
    def cost(transaction):
        read(transaction, 1000)
        return transaction.execute(
            """select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class
            where relname in ('ck_task', 'ck_task_pkey')"""
        )[0][0]

    async with node_with(postgres_url, timeout=100) as node:
        assert 0 < await node.store.database().transact(cost) < 3000
