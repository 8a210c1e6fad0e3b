"""Every release has to finish the batches that the first one with limits and children left.

`python -m tests.durable.batches.test_kept_batches FOLDER` writes files for a new format.
"""

import shutil
import sys
from functools import partial
from pathlib import Path

import pytest
import trio

from clusterkit import DurableEntity, Limit, Rejected, call, saga
from clusterkit.errors import StepFailed
from clusterkit.store.setup.migrations import NUMBER
from tests.durable.kept_stores import execute, killed_after, main, until_rows
from tests.promises import Promise
from tests.store.nodes import node_with, together

KEPT = Path(__file__).parent / "format1"
UNMIGRATED = Path(__file__).parent / "migration0"  # written by 0.6.0
SCHEMA = "kept_batches"
SMTP = Limit("smtp", concurrency=1, rate=(100, 60), per_key=1)
ROWS = "select 1 from ck_task union all select 1 from ck_post union all select 1 from ck_wait"


class Mail(DurableEntity[None], kind="mail"):
    def __init__(self, release):
        self.release = release

    @call
    def approve(self):
        self.release = "approved"

    async def deliver(self) -> str:
        if self.key == "nobody":
            raise Rejected("no address")
        while self.key == "never" or (self.release == "old" and self.key != "ann"):
            await trio.sleep(0.1)
        return f"{self.key} {self.release}"

    @saga(public=True, undo=False)
    async def send(self, run, tenant: str) -> str:
        limit = SMTP[tenant] if tenant else None
        return await run.step("send", self.deliver, limit=limit)


class Batch(DurableEntity[None], kind="batch"):
    @call
    async def cancel(self):
        await self.send.cancel()

    @saga(public=True)
    async def send(self, run, **tenants: str) -> list[str]:
        children = (
            run.child(to, self.node.entity(Mail, to), Mail.send, tenant)
            for to, tenant in tenants.items()
        )
        return [*map(str, await together(*children))]


async def use_kept(url):
    async with node_with(url, entities=[Batch, partial(Mail, "new")]) as node:

        def result(cls, key):
            return node.entity(cls, key).within(60).result(cls.send)

        assert await result(Mail, "ann") == "ann old"
        with pytest.raises(Rejected, match="no address"):
            await result(Mail, "nobody")
        with pytest.raises(StepFailed, match="Cancelled"):
            await result(Batch, "cancelled")
        ann, nobody, *others = await result(Batch, "open")
        assert (ann, "no address" in nobody) == ("ann old", True)
        assert others == ["bob approved", "cy new", "di new", "ed new"]
        assert await result(Batch, "unsent") == ["flo new"]
        await until_rows(node, 0, ROWS)


@Promise("old-data-opens")
async def test_a_kept_file_works(sqlite_url):
    await use_kept(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_kept_dump_works(postgres):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await use_kept(f"{postgres.url()}&schema={SCHEMA}")


async def migrate_kept(url):
    async with node_with(url) as node:
        read = node.store.database().read
        assert await read(NUMBER) == [(0,)]
        assert await read("select 1 from ck_wait where state = 'waiting'")
        await use_kept(url)
        assert await read(NUMBER) == [(1,)]


async def test_a_kept_file_with_waiting_steps_is_migrated(sqlite_url):
    await migrate_kept(shutil.copy(UNMIGRATED / "store.db", sqlite_url))


async def test_a_kept_dump_with_waiting_steps_is_migrated(postgres):
    postgres.execute("drop schema if exists kept_migration0 cascade")
    postgres.execute((UNMIGRATED / "postgres.sql").read_text(encoding="utf-8"))
    await migrate_kept(f"{postgres.url()}&schema=kept_migration0")


async def write(url):
    """Leave results, open and finished children, each post of a child, and a full limit."""
    async with killed_after(url, Batch, partial(Mail, "old")) as node:
        for key in "ann", "nobody":
            await node.entity(Mail, key).post(Mail.send, "")
        tenants = {"ann": "", "nobody": "", "bob": "", "cy": "a", "di": "a", "ed": "b"}
        await node.entity(Batch, "open").post(Batch.send, **tenants)
        await node.entity(Batch, "cancelled").post(Batch.send, never="")
        await until_rows(node, 1, "select 1 from ck_state where key = 'limits'")
        await until_rows(node, 3, "select 1 from ck_wait")
        await trio.sleep(3)  # the steps that wait get their notes
    # A post stays in the store while its kind has no host.
    async with killed_after(url, partial(Mail, "old")) as node:
        await node.entity(Mail, "bob").call(Mail.approve)
        await until_rows(node, 1, "select 1 from ck_post")
        await execute(node, "update ck_post set kind = 'hidden'")
    async with killed_after(url, Batch) as node:
        await node.entity(Batch, "cancelled").call(Batch.cancel)
        await node.entity(Batch, "unsent").post(Batch.send, flo="b")
        await until_rows(node, 2, "select 1 from ck_post where kind = 'mail'")
    async with node_with(url) as node:
        await execute(node, "update ck_post set kind = 'batch' where kind = 'hidden'")
        await execute(node, "update ck_post set due = 1")
        await execute(node, f"update ck_task_outcome set expires = {2**57}")
        for table in "ck_limit", "ck_wait":
            await execute(node, f"update {table} set expires = 1 where expires > 0")


if __name__ == "__main__":
    main(sys.argv[1], write, SCHEMA)
