"""The statements that look at the reminders of many kinds or keys, on both engines."""

from functools import partial

import pytest

from clusterkit.clock import SECOND
from clusterkit.entities.reminders import sql
from clusterkit.entities.reminders.schedule import Schedule
from clusterkit.store.setup.schema import CRON
from tests.durable.tables import opened
from tests.promises import Promise


@pytest.fixture(params=["sqlite", "postgresql"])
def url(request, tmp_path):
    if request.param == "sqlite":
        return str(tmp_path / "app.db")
    return request.getfixturevalue("postgres_url")


async def store(database, kind, key, kept):
    request = sql.ChangeRequest((key, "r"), lambda *_: kept)
    await database.transact(partial(sql.change_all, kind, [request]))


@Promise("reminder-takes-effect")
async def test_one_look_finds_the_first_claim_of_each_kind(url):
    async with opened(url) as (_, database):
        await store(database, "plain", "a", Schedule(7, 0, 1, 0, 7))
        await store(database, "plain", "b", Schedule(1, 0, 1, 0, 9))
        await store(database, "both", "a", Schedule(8, 0, 1, 0, 8))
        await store(database, "both", "b", Schedule(5, 0, 1, 0, 5, "UTC 0 0 * * *"))
        look = partial(sql.next_claims, ["both", "none", "plain"])
        found = await database.read_in_background(look)
    assert [first for first, _ in found] == [5, None, 7]


@pytest.mark.parametrize("cron", ["", "UTC 0 0 * * *"])
async def test_the_search_after_a_jump_of_the_clock_reads_pages(url, cron):
    async with opened(url) as (_, database):
        for key in "abcdefg":
            stamp = -SECOND if key in "acg" else 1
            await store(database, "k", key, Schedule(1, 0, stamp, 0, 1, cron))
        kind, after, pages = "k" + CRON * bool(cron), ("", ""), []
        while after is not None:
            search = partial(sql.ahead, kind, after, 0, 3)
            ids, after = await database.read_in_background(search)
            pages.append([key for key, _ in ids])
    assert pages == [["a", "c"], [], ["g"]]


@Promise("reminder-takes-effect")
@Promise("failing-work-backs-off")
@pytest.mark.parametrize("cron", ["", "UTC 0 0 * * *"])
async def test_a_claim_takes_a_reminder_at_its_time_or_after_its_pause(store_url, cron):
    async with opened(store_url) as (_, database):
        await store(database, "k", "new", Schedule(7, 0, 1, 0, 7, cron))
        await store(database, "k", "failed", Schedule(1, 0, 1, 1, 9, cron))
        for now, keys in (6, []), (7, ["new"]), (8, []), (9, ["failed"]):
            found = await database.transact(partial(sql.claim, "k", 9, latest=now))
            assert [key for key, _ in found] == keys
