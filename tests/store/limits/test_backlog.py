"""A backlog delays no new key, and lengthens no search."""

from contextlib import closing

import pytest

from clusterkit.store.limits.rows import Numbers
from tests.promises import Promise
from tests.store.limits.queues import Queue, done, in_memory, request, transaction_of
from tests.store.nodes import node_with

BACKLOGS = {
    "one key": (Numbers(2), lambda _: ""),
    "many keys": (Numbers(2), str),
    "full keys": (Numbers(per_key=1), lambda n: str(n // 2)),
    "a full host": (Numbers(per_host=1), str),
}

READ = """select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class
where relname similar to '(ck_wait|ck_limit)%'"""


def fill(queue, count, key_of):
    """Add a backlog, and cancel its older half; return the slots that are held."""
    asks = [queue.new(key_of(n)) for n in range(count)]
    queue.send(*asks)
    queue.send(*(request("leave", ask) for ask in asks[: count // 2]))
    held = [wait for wait in queue.rows() if wait.holder]
    return held[-1]


def work(queue, held):
    assert queue.send(done(held))
    queue.send(queue.new("new"), node="b")


@Promise("limit-is-fair")
def test_a_new_key_waits_for_two_slots_at_most():
    with closing(in_memory()) as connection:
        queue = Queue(transaction_of(connection), Numbers(2))
        held = queue.send(*(queue.new("big") for _ in range(10_000)))
        queue.send(queue.new("small"))
        assert "small" in [queue.send(done(wait))[0].limit_key for wait in held]


@pytest.mark.parametrize("backlog", BACKLOGS)
def test_no_search_grows_in_sqlite(backlog):
    def cost(count):
        with closing(in_memory()) as connection:
            queue, ticks = Queue(transaction_of(connection), numbers), []
            held = fill(queue, count, key_of)
            connection.set_progress_handler(lambda: ticks.append(1), 10)
            work(queue, held)
            return len(ticks)

    numbers, key_of = BACKLOGS[backlog]
    assert cost(2000) <= 1.2 * cost(40)


@pytest.mark.parametrize("backlog", BACKLOGS)
async def test_no_search_grows_in_postgres_beside_an_open_transaction(
    postgres, backlog
):
    def cost(transaction):
        queue = queues[-1]
        queue.transaction = transaction
        [(before,)] = transaction.execute(READ)
        work(queue, held)
        return transaction.execute(READ)[0][0] - before

    def prepare(transaction):
        queues.append(Queue(transaction, numbers))
        return fill(queues[-1], 2000, key_of)

    (numbers, key_of), queues = BACKLOGS[backlog], []
    async with node_with(postgres.fresh_url(), timeout=100) as node:
        with postgres.connect() as other:
            other.execute("begin isolation level repeatable read; select 1")
            held = await node.store.database().transact(prepare)
            assert 0 < await node.store.database().transact(cost) < 100
