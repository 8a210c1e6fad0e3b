"""The scan for due posts does not read the backlog of a kind that its host lacks."""

from __future__ import annotations

from clusterkit.durable.posts import scan
from tests.durable.posts.backlogs import insert
from tests.durable.tables import opened


async def test_a_scan_leaves_a_foreign_kind_after_one_step(url):
    def fill(transaction):
        insert(transaction.execute, "'k' || n", 3 * scan.PAGE_SIZE)
        transaction.execute("update ck_post set kind = 'other'")
        insert(transaction.execute, "'k' || n", scan.PAGE_SIZE + 1)

    async with opened(url) as (_, database):
        await database.transact(fill)
        steps, found = scan.PostScan(newest_only=True, kinds={"log"}), []
        while not steps.is_done:
            found += steps.advance(await database.read_in_background(steps.read))
    kinds = [backlog.name.partition("/")[0] for backlog in found]
    assert kinds == ["other"] * scan.PAGE_SIZE + ["log"] * (scan.PAGE_SIZE + 1)
