"""A save has the same effect alone as in a batch, although the statements differ."""

from random import Random

import pytest

from clusterkit.durable.answers.statements import ANSWERED, FORGOTTEN
from clusterkit.durable.tables import Tables
from clusterkit.errors import Stale
from clusterkit.store.state.compare_and_set import KEPT_US, Save, SaveBatch
from tests.promises import Promise
from tests.store.nodes import node_with

ROWS = """select key, stamp, value, id, data from ck_state
left join ck_answer using (kind, key) where kind = :kind order by key, id"""


def play(transaction, seed, kind, company):
    """Yield whether each random save takes effect, and the rows after it."""
    rng, history = Random(seed), {}
    [(now,)] = transaction.execute("select {wall}")
    for stamp in range(1, 120):
        key = f"ключ {rng.randrange(12)}"
        version, last = history.get(key, (0, None))
        others = [0, 1, -now, KEPT_US + 1 - now, 2**63 - 1]
        expected = rng.choice([version] * 5 + others)
        data = rng.choice([None, None, b"", rng.randbytes(9)])
        ids = rng.sample("abc", 3)
        rows = {
            ANSWERED: [(id_, 1, rng.randbytes(2)) for id_ in ids[: rng.randrange(3)]],
            FORGOTTEN: [(ids[2],)] * rng.randrange(2),
        }
        keeps = data is None and rng.random() < 0.5
        save = Save(kind, key, expected, stamp, data, keeps, rows)
        if last and rng.random() < 0.2:
            save = last  # a retry
        saved = SaveBatch([save, *company])(transaction)
        if saved:
            assert saved[save.stamp] > max(version, now)
            history[key] = saved[save.stamp], save
        yield bool(saved), transaction.execute(ROWS, kind=kind)


@pytest.mark.parametrize("seed", range(3))
async def test_random_saves_leave_the_same_rows(postgres_url, seed):
    def work(transaction):
        stale = Save("other", "key", 1, 0, None, keeps=True)
        alone = list(play(transaction, seed, "alone", []))
        assert alone == list(play(transaction, seed, "batch", [stale]))
        assert {is_saved for is_saved, _ in alone} == {True, False}

    async with node_with(postgres_url) as node:
        await Tables(node.store).prepare()
        await node.store.database().transact(work)


@Promise("stale-save-refused")
async def test_the_highest_version_is_stale(postgres_url):
    """The planner of a lone save computes with the version before any row is compared."""
    async with node_with(postgres_url) as node:
        with pytest.raises(Stale):
            await node.store.save("k", "key", 2**63 - 1, 1)
