"""On PostgreSQL, a commit also finds the rows that change while it runs."""

from functools import partial

import pytest
import trio

from clusterkit.durable.posts.post import HURRIED
from clusterkit.durable.posts.statements import POSTED, POSTPONED, TAKEN
from clusterkit.durable.reminders import reminder_rows
from clusterkit.entities.reminders import sql
from clusterkit.entities.reminders.rows import rows_of
from clusterkit.entities.reminders.schedule import Schedule, postponed, renewed
from tests.durable.tables import WAITING, commit, opened
from tests.promises import Promise
from tests.waiting import until

POST = {POSTED: [("k", "a", "sender", b"")]}
DAILY = Schedule(1, 0, 1, 0, 1, "UTC 0 0 * * *", then=Schedule(2, 0, 2, 0, 2))


async def overtaken(postgres, database, change, work):
    """Commit a change when `work` has taken its snapshot, and waits for a changed row."""
    with postgres.connect() as other:
        other.execute(f"begin; {change.replace('ck_', database.location.prefix)}")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(work)
            await until(lambda: postgres.execute(WAITING))
            other.commit()


@Promise("post-once")
async def test_a_post_that_is_updated_meanwhile_is_taken(postgres, postgres_url):
    async with opened(postgres_url) as (tables, database):
        await commit(tables, "a", rows=POST)
        rows = {TAKEN: await database.read("select due, id from ck_post")}
        take = partial(commit, tables, "a", rows=rows)
        await overtaken(postgres, database, "update ck_post set tries = 0", take)
        assert await database.read("select id from ck_post") == []


async def test_a_post_that_is_hurried_meanwhile_is_postponed(postgres, postgres_url):
    async with opened(postgres_url) as (tables, database):
        await commit(tables, "a", rows=POST)
        [(number,)] = await database.transact(
            lambda t: t.execute("update ck_post set due = 50 returning id")
        )
        rows = {POSTPONED: [(50, number, 99, 1, "error")]}
        postpone = partial(commit, tables, "a", rows=rows)
        hurry = f"update ck_post set due = {HURRIED}"
        await overtaken(postgres, database, hurry, postpone)
        assert await database.read("select due, tries from ck_post") == [(99, 1)]


async def test_posts_are_taken_by_the_index_among_dead_rows(postgres, postgres_url):
    async with opened(postgres_url) as (_, database):
        prefix = database.location.prefix
        postgres.execute(
            f"insert into {prefix}post (kind, key, due, sender, posted, tries, data) "
            "select 'k', n::text, 0, '', 0, 0, '' from generate_series(1, 20000) n"
        )
        postgres.execute(f"delete from {prefix}post where id % 100 <> 0")
        postgres.execute(f"analyze {prefix}post")
        won = "select 'k' kind, n::text key, 1 as version, n stamp from generate_series(1, 200) n"
        statement = TAKEN.postgres.replace("with ", f"with won as ({won}), ", 1)
        for name in "taken_of", "taken_due", "taken_id":
            statement = statement.replace(f":{name}", f"array{[*range(200)]}")
        plan = str(postgres.execute(f"explain {statement.replace('ck_', prefix)}"))
        assert f"Index Scan using {prefix}post_pkey" in plan
        assert "Seq Scan" not in plan


@Promise("reminder-takes-effect")
@pytest.mark.parametrize("cleared", [False, True])
async def test_a_reminder_that_is_claimed_meanwhile_ends(
    postgres, postgres_url, cleared
):
    async with opened(postgres_url) as (tables, database):
        rows = reminder_rows("k", "a", {"r": rows_of("k", ("a", "r"), DAILY)})
        await commit(tables, "a", rows=rows)
        rows = reminder_rows("k", "a", {} if cleared else {"r": []}, cleared=cleared)
        end = partial(commit, tables, "a", rows=rows)
        await overtaken(postgres, database, "update ck_reminder set retry = 9", end)
        assert await database.read("select name from ck_reminder") == []


@Promise("reminder-takes-effect")
@pytest.mark.parametrize(
    "change",
    [partial(renewed, DAILY), partial(postponed, DAILY, 1, 5.0)],
    ids=["renew", "count"],
)
async def test_the_scheduler_does_not_revive_a_reminder(postgres, postgres_url, change):
    async with opened(postgres_url) as (tables, database):
        rows = reminder_rows("k", "a", {"r": rows_of("k", ("a", "r"), DAILY)})
        await commit(tables, "a", rows=rows)
        work = partial(sql.change_all, "k", [sql.ChangeRequest(("a", "r"), change)])
        record = partial(database.transact, work)
        await overtaken(postgres, database, "delete from ck_reminder", record)
        assert await database.read("select name from ck_reminder") == []
