"""Cron reminders outlast CRLF line ends in a dump, which change the keys of their rows."""

from functools import partial

from clusterkit.entities.reminders import sql
from clusterkit.entities.reminders.schedule import Schedule
from tests.store.nodes import node_with

DAILY = Schedule(1, 0, 7, 0, 1, "0 2 * * * UTC")
EDIT = "update ck_reminder set key = replace(key, :lf, :crlf)"


async def test_a_claim_repairs_the_row_unless_a_newer_one_has_replaced_it(store_url):
    async with node_with(store_url) as node:
        transact = node.store.database().transact

        async def remind(key, schedule):
            request = sql.ChangeRequest((key, "daily"), lambda *_: schedule)
            await transact(partial(sql.change_all, "shop", [request]))

        await remind("ann", DAILY)
        await remind("bob", DAILY)
        await transact(lambda t: t.execute(EDIT, lf="\n", crlf="\r\n"))
        await remind("bob", newer := DAILY._replace(stamp=8))

        claim = partial(sql.claim, "shop", 10)
        claimed = await transact(claim) | await transact(claim)
        assert claimed == {("ann", "daily"): DAILY, ("bob", "daily"): newer}
        query = "select key from ck_reminder where name <> 'cutoff'"
        keys = await node.store.database().read(query)
        assert sorted(keys) == [("ann",), ("ann\ndaily",), ("bob",), ("bob\ndaily",)]
