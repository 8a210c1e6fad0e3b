"""Prints what sagas without `undo=True` write, in order. Earlier releases run this file, too.

Each commit begins with a write to `ck_state`. Times, ids and digests are left out.
"""

import json
import re
from collections import defaultdict

import trio

from clusterkit import DurableEntity, Rejected, StepFailed, call, saga
from clusterkit.testing import simulated

WRITTEN = {
    "state": "cast(ROW.value as text)",
    # Each child has a key for its ids now, which makes its record longer.
    "task": "ROW.name || ' ' || ROW.state || ' ' || ROW.attempt || ' ' || "
    "iif(ROW.task_key = '', length(ROW.data), '')",
    "answer": "ROW.id || ' ' || cast(ROW.data as text)",
    "task_outcome": "ROW.outcome || ' ' || cast(ROW.steps as text)",
}


class Order(DurableEntity[int], kind="order"):
    async def act(self, n: int) -> int:
        await trio.sleep(1)
        if n < 0:
            raise Rejected("no") if n == -1 else OSError("down")
        return n

    def count(self) -> None:
        self.state += 1

    @saga(public=True)
    async def steps(self, run) -> int:
        for n in range(10):
            await run.step(f"step {n}", self.act, n)
        await run.update("count", self.count)
        await run.until("never", lambda: False, timeout=2)
        async with run.timeout("limit", 60):
            await run.sleep("pause", 2)
        return await run.step("last", self.act, 1)

    @saga(public=True)
    async def parent(self, run) -> None:
        await run.child("part", self.node.entity(Order, "child"), Order.fails)

    @saga(public=True)
    async def fails(self, run) -> None:
        try:
            await run.step("retried", self.act, -2, tries=2)
        except StepFailed:
            await run.step("refused", self.act, -1)

    @saga(public=True, compensates=True)
    async def asked(self, run) -> None:
        await run.step("debit", self.act, 1)
        try:
            await run.sleep("long", 1000)
        except StepFailed:
            await run.step("refund", self.act, 2)
            raise

    @call
    async def cancel(self):
        await self.asked.cancel()


@simulated(seeds=[0])
async def main(sim):
    store, node = sim.store("db"), await sim.start("a", entities=[Order], store="db")
    store.execute("create table writes (key, what)")
    for table, text in WRITTEN.items():
        only_steps = "when ROW.id like 's%'" * (table == "answer")
        for verb, row in ("insert", "new"), ("update", "new"), ("delete", "old"):
            store.execute(
                f"""create trigger {table}_{verb} after {verb} on ck_{table} {only_steps} begin
                insert into writes values (ROW.key, '{verb} {table} ' || ifnull({text}, ''));
                end""".replace("ROW", row)
            )
    for name in "steps", "parent", "asked":
        await node.entity(Order, name).post(getattr(Order, name))
    await trio.sleep(5)
    await node.entity(Order, "asked").call(Order.cancel)
    await trio.sleep(60)
    assert not store.execute("select 1 from ck_task")
    writes = defaultdict(list)
    query = "select key, cast(what as blob) from writes where key <> '' order by rowid"
    for key, what in store.execute(query):
        writes[key].append(
            re.sub(r'"origin":\[.*?\]|"failed":\[.*?\]|\d{4,}', "#", repr(what))
        )
    print(json.dumps(writes))  # noqa: T201


if __name__ == "__main__":
    main()
