"""The cleaner removes many ranges with few statements, in transactions of a bounded size."""

from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest
import trio

from clusterkit.store.engine import Transaction
from clusterkit.store.logs import cleaner
from clusterkit.store.logs.cleaner import _START, MAX_BYTES, MAX_ENTRIES, _remove_some
from clusterkit.store.setup.preparation import prepare_addition
from clusterkit.store.setup.schema import LOGS
from tests.durable.diaries import STORE, once
from tests.promises import Promise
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


@Promise("removed-data-leaves-store")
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


@Promise("removed-data-leaves-store")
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


@Promise("removed-data-leaves-store")
async def test_a_long_range_without_entries_is_removed(store_url):
    """An import that was given up leaves such a range."""
    async with node_with(store_url) as node:
        database = node.store.database()
        await database.transact(lambda t: prepare_addition(LOGS, t, store_url))
        await database.transact(lambda t: t.execute(RANGES, count=1, width=10**9))
        await node.store.log_cleaner().clean(sweeps=False)
        assert await database.read("select id from ck_log_removal") == []


@Promise("removed-data-leaves-store")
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


async def store_with(sim, ranges, width=1, size=1):
    """Return the store of a simulated node whose cleaner has not started."""
    store = (await sim.start("a", store=STORE)).store
    await store.database().transact(partial(fill, STORE, ranges, width, size))
    return store


def hidden(sim):
    return len(sim.store(STORE).execute("select 1 from ck_log_entry")) - 2


@pytest.fixture
def times_of(monkeypatch):
    """Return a list that gets the time of each call of a function of the cleaner."""

    def watch(name):
        def timed(*arguments):
            times.append(trio.current_time())
            return function(*arguments)

        times, function = [], getattr(cleaner, name)
        monkeypatch.setattr(cleaner, name, timed)
        return times

    return watch


@pytest.mark.parametrize(
    ("ranges", "width", "size", "expected"),
    [
        (3, 1, 1, [0]),
        (2, 1, 128 * 1024, [0]),
        (5, 1, 52_429, [1, 0, 0]),  # one byte too many
        (250, 1, 1, [0, 0, 0]),
        (251, 1, 1, [1, 0, 0]),
        (1, 500, 1, [250, 0]),
        (1, 501, 1, [251, 1, 0]),
        (3, 300, 1, [650, 400, 150, 0]),
        (3, 100, 1, [100, 0, 0]),
    ],
)
@once
async def test_each_transaction_removes_as_much_as_it_may(
    sim, ranges, width, size, expected
):
    database = (await store_with(sim, ranges, width, size)).database()
    left, progress = [], (0, _START)
    while progress and len(left) < 9:
        progress = await database.transact(partial(_remove_some, progress[1]))
        left.append(hidden(sim))
    assert left == expected


@once
async def test_a_large_range_has_its_turn_before_later_small_ones(sim):
    database, execute = (
        (await store_with(sim, 3, 1)).database(),
        sim.store(STORE).execute,
    )
    execute(f"update ck_log_entry set data = zeroblob({MAX_BYTES}) where number = 2")
    after = _START
    for left in [(2,), (3,)], [(3,)], []:
        _, after = await database.transact(partial(_remove_some, after))
        assert execute("select first from ck_log_removal order by id") == left


@Promise("removed-data-leaves-store")
@once
async def test_the_cleaner_works_a_second_after_a_wake_and_sweeps_every_four_minutes(
    sim, times_of
):
    looks, sweeps = times_of("is_usable"), times_of("sweep_table")
    log_cleaner = (await store_with(sim, 1)).log_cleaner()
    began = trio.current_time()
    await trio.sleep(10)
    log_cleaner.wake()
    await trio.sleep(475)
    assert [round(at - began) for at in looks] == [11, 240, 480]
    assert [round(at - began) for at in sweeps] == [240, 480]


@Promise("removed-data-leaves-store")
@pytest.mark.parametrize(("late", "period"), [(580, 5), (600, 1)])
@once
async def test_the_cleaner_takes_a_fifth_of_the_time_until_it_is_ten_minutes_late(
    sim, times_of, late, period
):
    store, times = await store_with(sim, 2, 300), times_of("_remove_some")
    due = f"update ck_log_removal set due = {{wall}} - {late}000000"
    await store.database().transact(lambda t: t.execute(due))
    sim.store(STORE).latency(1)
    await store.log_cleaner().clean(sweeps=False)
    assert [round(b - a) for a, b in pairwise(times)] == [period] * 2


@once
async def test_a_backlog_is_as_late_as_its_oldest_range(sim):
    database = (await store_with(sim, 3, 100)).database()
    due = "update ck_log_removal set due = {wall} - (400 - last) * 1000000"
    await database.transact(lambda t: t.execute(due))
    lateness, _ = await database.transact(partial(_remove_some, _START))
    assert lateness // 10**6 == 300


@once
async def test_only_an_erasure_makes_the_cleaner_remove_copies(sim, times_of):
    log_cleaner, times = (
        (await store_with(sim, 1)).log_cleaner(),
        times_of("_request_wal_truncation"),
    )
    for wakes, count in ([{}], 0), ([{"erases": True}, {}], 1), ([{}], 1):
        for options in wakes:
            log_cleaner.wake(**options)
        await trio.sleep(5)
        assert len(times) == count


@once
async def test_an_erasure_during_the_work_gets_a_round_of_its_own(sim, times_of):
    log_cleaner, times = (
        (await store_with(sim, 1)).log_cleaner(),
        times_of("_request_wal_truncation"),
    )
    sim.store(STORE).latency(1)
    for seconds in 2, 15:
        log_cleaner.wake(erases=True)
        await trio.sleep(seconds)
    assert len(times) == 2


@pytest.mark.parametrize("erases", [True, False])
@once
async def test_a_long_erasure_removes_copies_after_each_ten_seconds(
    sim, times_of, erases
):
    log_cleaner = (await store_with(sim, 1, 33 * MAX_ENTRIES)).log_cleaner()
    removals, erasures = times_of("_remove_some"), times_of("_request_wal_truncation")
    await trio.sleep(20)
    sim.store(STORE).latency(0.75)  # so the 15th removal is the first after ten seconds
    log_cleaner.wake(erases=erases)
    await trio.sleep(40)
    done = [sum(at < erased for at in removals) for erased in erasures]
    assert (done, hidden(sim)) == ([15, 30, 33] if erases else [], 0)


@Promise("removed-data-leaves-store")
@once
async def test_the_cleaner_reports_a_failure_and_goes_on(sim, caplog):
    log_cleaner = (await store_with(sim, 1)).log_cleaner()
    for change, left in (sim.store(STORE).down, 1), (sim.store(STORE).up, 0):
        change()
        log_cleaner.wake()
        await trio.sleep(70)
        assert (hidden(sim), caplog.text.count("store_not_swept")) == (left, 1)
