"""Every release has to read a post's count of errors, its types, and a held reminder of 0.5.0.

`python -m tests.durable.failures.test_kept_failures FOLDER` writes files for a new format.
"""

import shutil
import sys
from datetime import time
from functools import partial
from pathlib import Path, PurePosixPath

from clusterkit import DurableEntity, call, cast
from tests.durable.kept_stores import execute, killed_after, main, until_rows
from tests.promises import Promise
from tests.store.nodes import node_with

KEPT = Path(__file__).parent / "format1"
SCHEMA = "kept_failures"
ARGUMENTS = PurePosixPath("/in/report.pdf"), time(8, 30)


class Printer(DurableEntity[None], kind="printer"):
    def __init__(self, seen):
        self.seen = seen

    @cast
    def submit(self, path: PurePosixPath, at: time) -> None:
        self.seen.append((path, at))
        raise OSError("no paper")

    @call
    async def plan(self) -> None:
        await self.remind("clean", after=3600)

    def handle_reminder(self, reminder) -> None:
        self.seen.append(reminder.name)


async def use_kept(url):
    seen = []
    async with node_with(url, entities=[partial(Printer, seen)]) as node:
        await until_rows(node, 0, "select 1 from ck_reminder")
        # The twelfth try is only the third error, so it sets nothing aside.
        await until_rows(node, 1, "select 1 from ck_post where due % 1000 = 3")
    assert {*seen} == {ARGUMENTS, "clean"}


@Promise("old-data-opens")
async def test_a_kept_file_works(sqlite_url):
    await use_kept(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_kept_dump_works(postgres):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await use_kept(f"{postgres.url()}&schema={SCHEMA}")


async def write(url):
    """Leave a post after two errors and nine deaths, and a held reminder; both are due."""
    printer = partial(Printer, [])
    async with killed_after(url, printer) as node:
        await node.entity(Printer, "held").call(Printer.plan)
    async with node_with(url) as node:  # as after many deaths
        deaths = "stamp = (stamp | 15) - 1, due = 1, retry = 1"
        await execute(node, f"update ck_reminder set {deaths}")
    async with killed_after(url, printer) as node:
        await until_rows(node, 1, "select 1 from ck_reminder where stamp & 15 = 15")
        await node.entity(Printer, "jammed").post(Printer.submit, *ARGUMENTS)
        await until_rows(node, 1, "select 1 from ck_post where due % 1000 = 2")
    async with node_with(url) as node:
        await execute(node, "update ck_post set tries = 11, due = 1000 + due % 1000")
        await execute(node, "update ck_reminder set retry = 1")


if __name__ == "__main__":
    main(sys.argv[1], write, SCHEMA)
