"""The cleaner removes many ranges with few statements, in transactions of a bounded size."""

from functools import partial
from pathlib import Path

import pytest

from clusterkit.store.engine import Transaction
from clusterkit.store.logs import cleaner
from clusterkit.store.logs.cleaner import _START, MAX_BYTES, MAX_ENTRIES, _remove_some
from clusterkit.store.schema import LOGS, prepare_addition
from tests.store.nodes import node_with

NUMBERS = """with recursive numbers (n) as (
  select 1 union all select n + 1 from numbers where n < :count)"""
ENTRIES = f"""{NUMBERS} insert into ck_log_entry
select 'chat', 'k', 'history', :generation, n, 0, :data from numbers"""
RANGES = f"""{NUMBERS} insert into ck_log_removal (due, kind, key, name, generation, first, last)
select 0, 'chat', 'k', 'history', 1, (n - 1) * :width + 1, n * :width from numbers"""


def fill(url, ranges, width, size, transaction):
    """Hide ranges of one log. Its last entry stays, as does another generation."""
    prepare_addition(LOGS, transaction, url)
    data = b"x" * size
    transaction.execute(ENTRIES, count=ranges * width + 1, generation=1, data=data)
    transaction.execute(ENTRIES, count=1, generation=2, data=data)
    transaction.execute(RANGES, count=ranges, width=width)


@pytest.mark.long_cases
@pytest.mark.parametrize(
    ("ranges", "width", "size"), [(600, 1, 10), (2, 300, 10), (2, 3, 100_000)]
)
async def test_a_transaction_is_bounded_in_statements_entries_and_bytes(
    store_url, monkeypatch, ranges, width, size
):
    statements, execute = [], Transaction.execute_by_index

    def recording(transaction, template, /, **parameters):
        statements.append(template)
        return execute(transaction, template, **parameters)

    monkeypatch.setattr(Transaction, "execute_by_index", recording)
    async with node_with(store_url) as node:
        database = node.store.database()
        await database.transact(partial(fill, store_url, ranges, width, size))
        counts, after = [ranges * width + 2], _START
        for _ in range(9):
            statements.clear()
            progress = await database.transact(partial(_remove_some, after))
            assert len(statements) <= 4
            counts += (await database.read("select count(*) from ck_log_entry"))[0]
            assert counts[-2] - counts[-1] <= min(MAX_ENTRIES, MAX_BYTES // size + 1)
            if progress is None:
                break
            _, after = progress
        kept = "select generation, number from ck_log_entry order by generation"
        assert await database.read(kept) == [(1, ranges * width + 1), (2, 1)]
        assert await database.read("select id from ck_log_removal") == []


@pytest.mark.parametrize("long_id", [-1, 0], ids=["import", "deletion"])
async def test_a_long_range_takes_turns_with_later_ones(store_url, long_id):
    long = f"""insert into ck_log_removal values ({long_id}, 0, 'chat', 'k', 'history', 3, 1, 3000)"""
    left = "select distinct generation from ck_log_entry where number in (300, 3000)"
    async with node_with(store_url) as node:
        database, after = node.store.database(), _START
        await database.transact(partial(fill, store_url, 1, 300, 1))
        await database.transact(
            lambda t: t.execute(ENTRIES, count=3000, generation=3, data=b"")
        )
        await database.transact(lambda t: t.execute(long))
        for _ in range(4):
            _, after = await database.transact(partial(_remove_some, after))
        assert await database.read(left) == [(3,)]
        await node.store.log_cleaner().clean(sweeps=False)
        assert await database.read(left) == []


async def test_a_long_range_without_entries_is_removed(store_url):
    """An import that was given up leaves such a range."""
    async with node_with(store_url) as node:
        database = node.store.database()
        await database.transact(lambda t: prepare_addition(LOGS, t, store_url))
        await database.transact(lambda t: t.execute(RANGES, count=1, width=10**9))
        await node.store.log_cleaner().clean(sweeps=False)
        assert await database.read("select id from ck_log_removal") == []


async def test_only_the_range_of_an_import_waits_for_its_time(store_url):
    """The others get a later time only from a clock that is ahead."""
    ahead = "update ck_log_removal set due = {wall} + 3600000000, id = 5 - 4 * first"
    async with node_with(store_url) as node:
        database = node.store.database()
        await database.transact(partial(fill, store_url, 2, 1, 1))
        await database.transact(lambda t: t.execute(ahead))
        await node.store.log_cleaner().clean(sweeps=False)
        assert await database.read("select id from ck_log_removal") == [(-3,)]


async def test_erased_entries_leave_the_files_before_a_backlog_ends(
    sqlite_url, monkeypatch
):
    def look_and_remove(after, transaction):
        sizes.append(Path(f"{sqlite_url}-wal").stat().st_size)
        return _remove_some(after, transaction)

    sizes = []
    monkeypatch.setattr(cleaner, "DELAY", 3600)
    monkeypatch.setattr(cleaner, "ERASE_INTERVAL", -1)
    monkeypatch.setattr(cleaner, "_remove_some", look_and_remove)
    async with node_with(sqlite_url) as node:
        await node.store.database().transact(partial(fill, sqlite_url, 600, 1, 1))
        node.store.log_cleaner().wake(erases=True)
        await node.store.log_cleaner().clean(sweeps=False)
    assert sizes[-1] < sizes[0]
