"""A backlog drains in batches, and the search for posts costs the same beside one."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from clusterkit.durable.posts import post_poller, reads, scan
from clusterkit.durable.posts.post import SET_ASIDE
from clusterkit.durable.tables import Tables
from clusterkit.errors import StoreDown
from tests.durable.posts.backlogs import LATER, insert
from tests.durable.posts.logs import (
    STORE,
    Log,
    World,
    _world,  # noqa: F401 - a fixture
    drained,
    items,
    once,
    rows,
    soon,
    start,
    tries_of,
)
from tests.durable.tables import opened
from tests.promises import Promise


@once
async def test_late_posts_share_their_commits(sim, monkeypatch):
    commits, commit = [], Tables.commit
    monkeypatch.setattr(Tables, "commit", lambda *a: commits.append(1) or commit(*a))
    [a] = await start(sim)
    sim.store(STORE).latency(0.002)
    insert(sim.store(STORE).execute, "'to'", 200)
    await drained(sim, 2)
    assert len(commits) <= 8  # the first batches are small
    assert await items(a) == [0] * 200


@Promise("host-killing-work-held")
@once
async def test_a_killer_among_late_posts_is_counted_by_the_next_host(sim):
    await start(sim)
    World.hook = lambda _: None
    for item in (1, 2, "poison", 3):
        insert(sim.store(STORE).execute, "'to'", item=item)
    await soon(lambda: tries_of("poison"), 2)
    await trio.sleep(0.1)
    assert rows(sim, "tries, error") == [(0, "")] * 2
    await sim.crash("a")
    await sim.restart("a")
    await soon(lambda: len(tries_of("poison")) == 2, 10)
    assert rows(sim) == [(1,), (0,)]


@once
async def test_a_post_without_a_notice_passes_blocked_ones(sim):
    await start(sim)
    store = partial(insert, sim.store(STORE).execute)
    store("'m'", due="wall_clock() + 290000000")
    store("'m'", 10_000)
    store("'x'", 10_000, due=str(SET_ASIDE))
    await trio.sleep(2)
    for key in "amxz":
        store(f"'{key}'", sender="other", item=key)
    sim.store(STORE).execute("update ck_post set id = -id where key = 'a'")
    await trio.sleep(1.5)
    assert sorted(run[0] for run in World.runs) == [*"amxz"]


@once
async def test_more_receivers_than_a_look_finds_do_not_wait_for_the_next(sim):
    await start(sim)
    receivers = 2 * scan.PAGE_SIZE + 1  # at most two looks fall into the time
    insert(sim.store(STORE).execute, "'k' || n", receivers)
    await soon(lambda: len(World.runs) == receivers, 1.5)


@Promise("post-once")
@once
async def test_a_read_that_has_failed_comes_again_smaller(sim, monkeypatch):
    pages = reads.pages

    def slow(receivers, size, transaction):
        if len(receivers) > 2 or size > post_poller.READ_BYTES // 2:
            raise StoreDown("too slow", "not done")
        return pages(receivers, size, transaction)

    monkeypatch.setattr(reads, "pages", slow)
    await start(sim)
    insert(sim.store(STORE).execute, "'k' || n", 10)
    await drained(sim, 10)


@once
async def test_a_fan_out_lets_other_tasks_run(sim, monkeypatch):
    steps = {"count": [0], "wake": [0]}
    for name, counts in steps.items():

        def note(*_, counts=counts):
            counts[-1] += 1

        monkeypatch.setattr(post_poller.PostPoller, name, note)

    class Passes(trio.abc.Instrument):
        def before_io_wait(self, timeout):
            for counts in steps.values():
                counts.append(0)

    [a] = await start(sim)
    trio.lowlevel.add_instrument(Passes())
    await a.entity(Log, "from").call(Log.send_to_all, [*map(str, range(1000))])
    await trio.sleep(0.04)
    assert [sum(counts) for counts in steps.values()] == [1000, 1000]
    assert max(steps["count"] + steps["wake"]) <= 200


async def test_a_read_is_bounded_over_all_its_receivers(url):
    async with opened(url) as (_, database):
        for key in ("'a'", "'b'", "'c'"):
            await database.transact(
                lambda t, key=key: insert(t.execute, key, 3, item="x" * 10_000)
            )
        wanted = [reads.PostPageRequest("log", key) for key in ("none", "a", "b", "c")]
        pages = await database.read_in_background(partial(reads.pages, wanted, 45_000))
    assert [page.is_full for page in pages] == [False, False, True]
    assert [len(page.posts) for page in pages] in ([0, 3, 2], [0, 3, 3])


@pytest.mark.parametrize("skips", [False, True])
async def test_a_scan_counts_all_posts_or_skips_long_backlogs(url, skips):
    def fill(transaction):
        store = partial(insert, transaction.execute)
        store("'a'")
        store("'b'", due=LATER)
        store("'b'", 4500)
        store("'c'", 2, due=str(SET_ASIDE))
        store("'d'", due="1")

    async with opened(url) as (_, database):
        await database.transact(fill)
        steps, found = scan.PostScan(newest_only=skips), []
        while not steps.is_done:
            found += steps.advance(await database.read_in_background(steps.read))
        due, is_all = await database.read_in_background(scan.due)
        count = partial(scan.depths, ["log/b", "log/c"], 2000)
        depths = await database.read_in_background(count)
    assert [(b.name, b.waiting, b.set_aside, b.is_due) for b in found] == [
        ("log/d", 1, 0, True),
        ("log/c", 0, 2, False),
        ("log/b", scan.PAGE_SIZE - 3 if skips else 4501, 0, False),
        ("log/a", 1, 0, True),
    ]
    assert ({*due} - {"log/a"}, is_all) == ({"log/d"}, False)
    assert [depth.waiting for depth in depths] == [2000, 0]
