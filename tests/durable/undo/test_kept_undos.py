"""Every release has to finish the undos that the first with them left.

`python -m tests.durable.undo.test_kept_undos FOLDER` writes files for a new format.
"""

import shutil
import sys
from functools import partial
from pathlib import Path

import pytest
import trio

from clusterkit import DurableEntity, Limit, Rejected, StepFailed, Undo, call, saga
from clusterkit.composition.commands.tasks import TasksCommand
from tests.durable.hosts import ROOT
from tests.durable.inspection.repairs import TOOL
from tests.durable.kept_stores import killed_after, main, until_rows
from tests.promises import Promise
from tests.store.nodes import node_with

KEPT = Path(__file__).parent / "format1"
SCHEMA = "kept_undos"
OPEN = "select 1 from ck_task union all select 1 from ck_post"
DESK = Limit("desk", concurrency=2)


UNDONE = {
    "waits": ["car 2", "room 1"],
    "fails": ["room 1"],
    "returns": ["lost 3"],
    "ships": ["shipped"],
    "parent": ["sold 4", "car 2", "room 1"],
    "child": ["car 2", "room 1"],
}
"""What the new release does for each key."""


class Trip(DurableEntity[list[str]], kind="trip"):
    idle = 0.2

    def __init__(self, acts=None):
        self.acts = acts  # None in the old release, where undos and shipping hang

    async def act(self, what: str) -> None:
        if self.acts is None:
            await trio.sleep_forever()
        self.acts.setdefault(self.key, []).append(what)

    async def reserve(self, what: str, days: int) -> str:
        if what == "lost":
            self.race.cancel()
        return self.message_id

    async def release(self, step: Undo[str], what: str, days: int) -> None:
        if (self.key, what) == ("fails", "car"):
            raise OSError("closed")
        assert step.result == step.message_id != self.message_id
        await self.act(f"{what} {days}")

    async def take_back(self, child: Undo[int], days: int) -> None:
        await self.act(f"sold {child.result}")

    @saga(public=True)
    async def sell(self, run, days: int) -> int:
        return days

    @saga(public=True, undo=True)
    async def book(self, run) -> str:
        step = partial(run.step, undo=self.release)
        options = {"limit": DESK, "timeout": 30} if self.key == "waits" else {}
        await step("room", self.reserve, "room", 1, **options)
        await step("car", self.reserve, "car", 2)
        match self.key:
            case "fails":
                raise Rejected("no flight")
            case "returns":
                with trio.CancelScope() as self.race:
                    await step("lost", self.reserve, "lost", 3)
                return "booked"
            case "ships":
                await run.step("ship", self.act, "shipped", final=True)
            case "parent":
                shop, child = (self.node.entity(Trip, key) for key in ("shop", "child"))
                await run.child("sale", shop, Trip.sell, 4, undo=self.take_back)
                await run.child("part", child, Trip.book)
        await run.until("verdict", lambda: False)
        return "confirmed"

    @call
    async def cancel(self):
        await self.book.cancel()


async def use_kept(url):
    async with node_with(url, entities=[partial(Trip, acts := {})]) as node:

        def result(key):
            return node.entity(Trip, key).within(60).result(Trip.book)

        await node.entity(Trip, "waits").call(Trip.cancel)
        assert await result("returns") == "booked"
        with pytest.raises(Rejected, match="no flight"):
            await result("fails")
        for key in "waits", "ships", "parent":
            with pytest.raises(StepFailed, match="Cancelled"):
                await result(key)
        await until_rows(node, 0, OPEN)
    assert acts == UNDONE


@Promise("old-data-opens")
async def test_a_kept_file_works(sqlite_url):
    await use_kept(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_kept_dump_works(postgres):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await use_kept(f"{postgres.url()}&schema={SCHEMA}")


async def write(url):
    """Leave sagas that wait, that undo after each kind of end, and that are in a final step."""
    async with killed_after(url, Trip) as node:

        async def until_open(key, step):
            query = f"""select 1 from ck_answer where key = '{key}' and id like 's%+{step}'
            and substr(data, 3, 4) = cast('open' as {blob})"""
            await until_rows(node, 1, query)

        blob = "bytea" if url.startswith("postgres") else "blob"
        for key in UNDONE.keys() - {"child"}:
            await node.entity(Trip, key).post(Trip.book)
        for key, step in ("child", "verdict"), ("ships", "ship"):
            await until_open(key, step)
        for key in "parent", "ships":
            await node.entity(Trip, key).call(Trip.cancel)
        await until_rows(
            node, 1, f"select 1 from ck_answer where expires = {2**62 - 1}"
        )
        skip = {"action": "cancel", "of": "trip/fails", "timeout": 60}
        await TasksCommand(node, node._runtime, TOOL, skip).run()
        for key, step in ("fails", "room"), ("returns", "lost"), ("child", "car"):
            await until_open(key, f"(undo) {step}")
        await until_rows(node, 2, "select 1 from ck_task where state = 'parked'")
        await until_rows(node, 0, "select 1 from ck_post")
    async with node_with(url) as node:  # the note `at` names this checkout
        database, where = (
            node.store.database(),
            "key = 'fails' and id like 's% (undo) car'",
        )
        [(data,)] = await database.read(f"select data from ck_answer where {where}")
        data = bytes(data).replace(bytes(ROOT), b"")
        update = f"update ck_answer set data = :data where {where}"
        await database.transact(lambda t: t.execute(update, data=data))


if __name__ == "__main__":
    main(sys.argv[1], write, SCHEMA)
