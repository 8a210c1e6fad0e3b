"""Bugs and deaths on SQLite and PostgreSQL. SQL stands in for most deaths, and for time."""

import pytest

from clusterkit import DurableEntity, Undo, call, saga
from clusterkit.store.tasks.step_rows import NEVER, OPEN, Step, parse_step, step_id
from tests.durable.kept_stores import execute, killed_after
from tests.durable.posts.backlogs import insert, insert_tried, until_gone
from tests.durable.tables import opened
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import TIMEOUT, until

HELD_FOR = "between {wall} + 1000000000 and {wall} + 2400001000"
"""Up to 40 minutes, and more than any other pause."""


def log_of(seen, *, has_bug=False):
    """Return a class whose handlers note their effects. The bug meets the item `bad`."""

    class Log(DurableEntity[int], kind="log"):
        @call
        async def add(self, item: str) -> None:
            if item == "bad" and has_bug:
                seen.append("bug")
                UNDEFINED  # noqa: B018, F821
            seen.append(f"{self.key} {item}")

        async def handle_reminder(self, reminder):
            await self.add(reminder.name)

        async def refund(self, _: Undo[None], item: str) -> None:
            seen.append("refund")

        @saga(public=True, undo=True)
        async def flow(self, run) -> None:
            await run.step("first", self.add, "first", undo=self.refund)
            await run.step("bad", self.add, "bad", tries=1)

    return Log


async def store_posts(url, **counts):
    """Leave a post with some failed tries for each key, and another one behind it."""

    def fill(transaction):
        for key, tried in counts.items():
            insert_tried(transaction.execute, f"'{key}'", "bad", **tried)
            insert(transaction.execute, f"'{key}'", item="behind")

    async with opened(url) as (_, database):
        await database.transact(fill)


@Promise("stored-work-survives")
async def test_a_bug_does_not_use_the_last_try_of_a_post(store_url):
    await store_posts(store_url, k={"errors": 11})
    seen = []
    async with node_with(store_url, entities=[log_of(seen, has_bug=True)]) as node:
        await until_gone(
            node, "ck_post where id = 1 and coalesce(error, '') not like 'Name%'"
        )
        query = "select tries from ck_post order by id"
        assert await node.store.database().read(query) == [(11,), (0,)]
    async with node_with(store_url) as node:
        await execute(node, "update ck_post set due = 1 where due > 0")
    async with node_with(store_url, entities=[log_of(seen)]) as node:
        await until_gone(node, "ck_post")
    assert seen == ["bug"] * (len(seen) - 2) + ["k bad", "k behind"]


@Promise("stored-work-survives")
async def test_neither_a_bug_nor_a_death_undoes_a_saga(store_url):
    seen = []
    async with killed_after(store_url, cls := log_of(seen, has_bug=True)) as node:
        await node.entity(cls, "k").post(cls.flow)
        await until(lambda: seen.count("bug") > 1 or "refund" in seen, TIMEOUT)
    async with node_with(store_url, entities=[log_of(seen)]) as node:
        await until_gone(node, "ck_task")
    assert [line for line in seen if line != "bug"] == ["k first", "k bad"]


@Promise("stored-work-survives")
@Promise("host-killing-work-held")
async def test_the_last_death_holds_a_post_in_its_place(store_url):
    await store_posts(store_url, before={"deaths": 11}, at={"deaths": 12})
    seen = []
    async with node_with(store_url, entities=[log_of(seen)]) as node:
        await until_gone(node, f"ck_post where due > 0 and due not {HELD_FOR}")
        await until_gone(node, "ck_post where key = 'before'")
    assert seen == ["before bad", "before behind"]
    async with node_with(store_url) as node:
        await execute(node, "update ck_post set due = due - 2400001000 where due > 0")
    async with node_with(store_url, entities=[log_of(seen)]) as node:
        await until_gone(node, "ck_post")
    assert seen[2:] == ["at bad", "at behind"]


@Promise("host-killing-work-held")
async def test_the_last_death_holds_a_reminder(store_url):
    rows = "('log', 'before', 'r', 1, 0, 12, 1), ('log', 'at', 'r', 1, 0, 13, 1)"
    async with node_with(store_url) as node:
        await execute(node, f"insert into ck_reminder values {rows}")
    seen = []
    async with node_with(store_url, entities=[log_of(seen)]) as node:
        await until_gone(node, f"ck_reminder where retry not {HELD_FOR}")
    assert seen == ["before r"]
    async with node_with(store_url) as node:
        await execute(node, "update ck_reminder set retry = retry - 2400001000")
    async with node_with(store_url, entities=[log_of(seen)]) as node:
        await until_gone(node, "ck_reminder")
    assert seen == ["before r", "at r"]


@Promise("host-killing-work-held")
@pytest.mark.parametrize("deaths", [0, 1])
async def test_a_death_in_init_is_counted_until_init_returns(store_url, deaths):
    seen = []

    class Log(log_of(seen), kind="log"):
        async def init(self):
            seen.append(await counts(self.node))

    async def counts(node):
        query = "select data from ck_answer where id like '%init'"
        return [
            parse_step(data).tries
            for (data,) in await node.store.database().read(query)
        ]

    def fill(transaction):
        insert(transaction.execute, "'k'", item="post")
        if deaths:
            transaction.execute(
                """insert into ck_answer (kind, key, id, expires, data)
                values ('log', 'k', :id, :expires, :data)""",
                id=step_id(0, "init", is_open=True),
                expires=NEVER,
                data=Step(OPEN, "init", 1, tries=deaths).noted(version=0).encode(),
            )

    async with opened(store_url) as (_, database):
        await database.transact(fill)
    async with node_with(store_url, entities=[Log]) as node:
        await until_gone(node, "ck_post")
        assert (seen, await counts(node)) == ([[deaths + 1], "k post"], [])
