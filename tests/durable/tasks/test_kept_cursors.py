"""A saga goes on with `run.each` in another process, and after a rollback and a new upgrade.

`python -m tests.durable.tasks.test_kept_cursors FOLDER` writes files for a new format. Those in
`cursors_format1` are from the first release with `run.each`.
"""

import shutil
import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from clusterkit import DurableEntity, call, saga
from tests.durable.kept_stores import main, until_rows
from tests.durable.other_release import run_in
from tests.promises import Promise
from tests.store.nodes import node_with

KEPT = Path(__file__).parent / "cursors_format1"
SCHEMA = "kept_cursors"
WAITING = "select id from ck_answer where id like 's%+%/send'"
STUCK = "select id from ck_answer where id like 's%+(stuck)%'"


@dataclass
class Reader:
    name: str
    topics: frozenset[str] = frozenset({"a", "b"})


class Postbox(DurableEntity[bool], kind="postbox"):
    @saga(public=True, undo=False)
    async def send(self, run, name: str) -> str:
        await run.until("open", lambda: self.state or name[1] in "02")
        return name

    @call
    def open(self):
        self.state = True


class Newsletter(DurableEntity[list[str]], kind="newsletter"):
    @saga(public=True)
    async def publish(self, run) -> list[str]:
        async def send(reader):
            postbox = self.node.entity(Postbox, reader.name)
            name = await run.child("send", postbox, Postbox.send, reader.name)
            await run.update("record", lambda: self.state.append(name))

        async def page(letter):
            readers = [Reader(f"{letter}{n}", frozenset("xyz")) for n in range(5)]
            await run.each("readers", readers, send, window=2)

        await run.each("pages", [*"ab"], page, window=1)
        return await run.update("list", lambda: sorted(self.state))


host = partial(node_with, entities=[Newsletter, Postbox])
NAMES = [f"{letter}{n}" for letter in "ab" for n in range(5)]


async def begin(url):
    """Leave a saga whose items `a0` and `a2` have finished, and whose `a1` and `a3` wait."""
    async with host(url) as node:
        await node.entity(Newsletter, "may").post(Newsletter.publish)
        await until_rows(node, 1, "select id from ck_task where key = 'a3'")
        await until_rows(node, 2, WAITING)


async def open_all(node):
    for name in NAMES:
        await node.entity(Postbox, name).within(30).call(Postbox.open)


async def get_stuck(url):
    """Let the waiting children end on a release that lacks `run.each`."""
    async with host(url) as node:
        await open_all(node)
        await until_rows(node, 0, WAITING)
        await until_rows(node, 1, STUCK)


async def finish(url):
    async with host(url) as node:
        await open_all(node)
        newsletter = node.entity(Newsletter, "may").within(60)
        assert await newsletter.result(Newsletter.publish) == NAMES


@Promise("old-data-opens")
async def test_a_saga_in_a_kept_file_ends(sqlite_url):
    await finish(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_saga_in_a_kept_dump_ends(postgres):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await finish(f"{postgres.url()}&schema={SCHEMA}")


@Promise("each-item-once")
async def test_the_next_host_finishes_the_items(store_url):
    await begin(store_url)
    await finish(store_url)


async def test_a_rollback_only_delays_the_items(store_url, previous_release):
    await begin(store_url)
    await run_in(previous_release, get_stuck, str(store_url))
    await finish(store_url)


if __name__ == "__main__":
    main(sys.argv[1], begin, SCHEMA)
