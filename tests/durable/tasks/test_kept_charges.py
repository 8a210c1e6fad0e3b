"""Sagas whose steps lack the note `work` go on, and a rollback frees a saga that is stuck.

`python -m tests.durable.tasks.test_kept_charges FOLDER` writes files for a new format. Those in
`charges_format1` are from 0.12.0.
"""

import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import trio

from clusterkit import DurableEntity, call, saga
from tests.durable.kept_stores import main, until_rows
from tests.durable.tasks.sagas import events
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import TIMEOUT, until

KEPT = Path(__file__).parent / "charges_format1"
SCHEMA = "kept_charges"
FINISHED = "select id from ck_answer where id like 's%' and id not like '%+%'"


class Purchase(DurableEntity[bool], kind="purchase"):
    def __init__(self, step="charge", keys=None):
        self.step, self.keys = step, [] if keys is None else keys

    @saga(public=True)
    async def checkout(self, run, cents: int) -> int:
        await run.step(self.step, self.charge, cents)
        await run.until("packed", lambda: self.state)
        await run.step("charge again", self.charge, cents)
        return cents

    async def charge(self, _cents: int) -> None:
        self.keys.append(self.message_id)

    @call
    def pack(self):
        self.state = True


async def begin(url):
    """Leave a saga that has charged once."""
    async with node_with(url, entities=[Purchase]) as node:
        await node.entity(Purchase, "17").post(Purchase.checkout, 500)
        await until_rows(node, 1, FINISHED)


async def finish(url):
    """Let the saga end. Only its last step may charge."""
    keys = []
    async with node_with(url, entities=[partial(Purchase, keys=keys)]) as node:
        purchase = node.entity(Purchase, "17").within(30)
        await purchase.call(Purchase.pack)
        assert await purchase.result(Purchase.checkout) == 500
    assert len(keys) == 1


@Promise("old-data-opens")
async def test_a_saga_in_a_kept_file_ends(sqlite_url):
    await finish(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_saga_in_a_kept_dump_ends(postgres):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await finish(f"{postgres.url()}&schema={SCHEMA}")


@Promise("renamed-step-stops-saga")
async def test_a_rollback_to_the_previous_release_frees_a_stuck_saga(
    store_url, previous_release, caplog
):
    await begin(store_url)
    keys = []
    async with node_with(store_url, entities=[partial(Purchase, "pay", keys)]):
        await until(lambda: events(caplog, "task_stuck"), TIMEOUT)
    assert not keys
    paths = [str(previous_release), str(Path(__file__).parents[3])]
    code = f"import sys, trio; sys.path[:0] = {paths}; from {__name__} import finish"
    command = [sys.executable, "-c", f"{code}; trio.run(finish, {str(store_url)!r})"]
    await trio.run_process(command, stdin=subprocess.DEVNULL)


if __name__ == "__main__":
    main(sys.argv[1], begin, SCHEMA)
