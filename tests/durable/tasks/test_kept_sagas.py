"""Every release has to go on with the sagas that the first one with them left in a store.

`python -m tests.durable.tasks.test_kept_sagas FOLDER` writes such files for a new format.
"""

import shutil
import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest
import trio

from clusterkit import DurableEntity, call, saga
from clusterkit.entities import failures
from clusterkit.sagas import repairs, stuck
from tests.durable.kept_stores import CENTURY, LEFT, expect, main
from tests.operation.cli.listings import eventually, stored_tasks
from tests.promises import Promise
from tests.store.nodes import node_with

KEPT = Path(__file__).parent / "sagas_format1"
SIGNED = datetime(2020, 2, 3, tzinfo=UTC)
STATES = {"diverged": "stuck", "held": "held", "hook": "stuck", "task": "stuck"}


@dataclass
class Facts:
    signed: datetime | None = None


class Trip(DurableEntity[Facts], kind="trip"):
    """Its key tells what holds its saga up. In the first release, `calls` is None."""

    idle = 0.1

    def __init__(self, calls=None, ends=None):
        self.calls, self.ends = calls, ends

    @call
    async def begin(self):
        self.state.signed = SIGNED
        await self.book.start()

    def has_bug(self, where):
        return self.calls is None and self.key == where

    async def serve(self, name) -> str:
        if self.calls is not None:
            self.calls.append((self.key, name))
        elif name == "slow":
            await trio.sleep(1)
        elif name == "loser":
            await trio.sleep_forever()
        return object() if name == "last" and self.has_bug("held") else name

    @saga
    async def book(self, run):
        async def branch(name):
            seen.append(await run.step(name, self.serve, name))
            if name == "slow":
                race.cancel_scope.cancel()

        seen = [await run.until("signed", lambda: self.state.signed)]
        await run.sleep("date", SIGNED)
        async with trio.open_nursery() as race:
            for name in "loser", "slow", "fast":
                race.start_soon(branch, name)
        is_astray = self.key == "diverged" and run.attempt > 1
        await run.step("other" if is_astray else "last", self.serve, "last")
        if self.has_bug("task") or self.has_bug("diverged"):
            raise NameError
        return seen

    @book.ended
    def ended(self, run):
        if self.has_bug("hook"):
            raise NameError
        self.ends[self.key] = run.result


async def listed(node, states, failures):
    """Wait for these states, and until the first task has failed so often."""
    return await eventually(
        partial(stored_tasks, node),
        lambda tasks: (
            {t["key"]: t["state"] for t in tasks if t["parked"]} == states
            and tasks[0]["step"]["failures"] >= failures
        ),
    )


async def retry(node, task):
    name = f"trip/{task['key']}"
    assert await repairs.request(node._runtime, name, "retry", task["id"], 60)


async def use_kept(url):
    async with node_with(url) as node:
        diverged, held, hook, task = await listed(node, STATES, 2)
    assert diverged["step"]["diverged"]
    for each in hook, task:
        step = each["step"]
        assert (step["verb"], step["error"]) == (each["key"], "NameError")
        assert step["at"] == "trip.py:7"
    calls, ends = [], {}
    async with node_with(url, entities=[partial(Trip, calls, ends)]) as node:
        await eventually(
            partial(stored_tasks, node),
            lambda tasks: (
                [t["state"] for t in tasks] == ["stuck", "held"]
                and tasks[0]["attempt"] > diverged["attempt"]
            ),
        )
        assert not calls
        await retry(node, diverged)
        await retry(node, held)
        await expect(node, LEFT, [])
    assert sorted(calls) == [("diverged", "last"), ("held", "last")]
    assert ends == {key: [SIGNED, "fast", "slow"] for key in STATES}


@pytest.fixture(autouse=True)
def long_pauses(monkeypatch):
    monkeypatch.setattr(failures, "retry_pause", lambda *_: CENTURY)


@Promise("old-data-opens")
async def test_a_kept_file_works(sqlite_url):
    await use_kept(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_kept_dump_works(postgres):
    postgres.execute("drop schema if exists kept_sagas cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await use_kept(f"{postgres.url()}&schema=kept_sagas")


async def write(url):
    with (
        patch.object(failures, "retry_pause", return_value=CENTURY),
        patch.object(stuck, "raising_line", return_value="trip.py:7"),
    ):
        async with node_with(url, entities=[Trip]) as node:
            for key in STATES:
                await node.entity(Trip, key).call(Trip.begin)
            await retry(node, (await listed(node, STATES, 1))[0])
            await listed(node, STATES, 2)


if __name__ == "__main__":
    main(sys.argv[1], write, "kept_sagas")
