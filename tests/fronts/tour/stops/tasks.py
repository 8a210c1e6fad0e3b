"""Background tasks, and the steps of durable ones."""

import pytest

from clusterkit import DurableEntity, GenServer, Limit, TaskRunning, call, task
from tests.fronts.tour.fronts import sleep, until
from tests.fronts.tour.visit import Needs


class Worker(GenServer):
    def __init__(self, diary):
        self.diary = diary

    @task
    async def work(self, run, seconds):
        await sleep(seconds)
        async with run.turn():
            self.diary.append("turn")
        return await self.node.call("counter", "where")

    @work.ended
    def worked(self, run):
        self.diary.append((run.key, run.outcome, run.result))

    @call
    async def begin(self):
        with pytest.raises(TypeError, match="start"):
            self.work(0)
        await self.work.start(0)
        await self.work["slow"].start(3600)
        with pytest.raises(TaskRunning):
            await self.work["slow"].start(3600)
        return [self.work.running, sorted(self.work.keys)]

    @call
    async def abort(self):
        await self.work["slow"].cancel()
        return self.work["slow"].running


async def tasks(node, kind):
    diary = []
    worker = await node.start("worker", kind(Worker), diary)
    assert await worker.call(Worker.begin) == [True, ["", "slow"]]
    await until(lambda: diary, ["turn", ("", "done", "counter@foo")])
    assert await worker.call(Worker.abort) is False
    assert diary[2:] == [("slow", "cancelled", None)]


class Order(DurableEntity[list[str]], kind="order"):
    @task(durable=True)
    async def fulfil(self, run) -> str:
        limit = Limit("till", per_key=1)[self.key]
        total = await run.step("charge", self.charge, 5, timeout=60, limit=limit)
        assert await run.update("count", lambda: run.try_number) == 1
        await run.update("note", self.note, f"charged {total}")
        await run.until("approval", lambda: "approved" in self.state)
        await run.sleep("pack", 0.01)
        return "shipped"

    @fulfil.ended
    def fulfilled(self, run):
        self.state.append(run.result)

    async def charge(self, cents: int) -> int:
        await self.node.store.table("till").update("sum", lambda n: n + cents, 0)
        return cents

    @call
    async def place(self) -> None:
        await self.fulfil.start()

    @call
    def note(self, *lines: str) -> list[str]:
        self.state.extend(lines)
        return list(self.state)


@Needs(entities=[Order], store=True)
async def steps(node):
    order = node.entity(Order, 1)
    await order.call(Order.place)
    await until(lambda: order.call(Order.note), ["charged 5"])
    await order.call(Order.note, "approved")
    await until(lambda: order.call(Order.note), ["charged 5", "approved", "shipped"])
    assert await node.store.table("till").get("sum") == 5


class Tree(DurableEntity[int], kind="tree"):
    @task(durable=True, public=True)
    async def measure(self, run, depth: int) -> int:
        if not depth:
            return 1
        branch = self.node.entity(Tree, depth)
        return 1 + await run.child("branch", branch, Tree.measure, depth - 1)

    @measure.ended
    def measured(self, run):
        self.state = run.result

    @call
    def height(self) -> int:
        return self.state


@Needs(entities=[Tree], store=True)
async def children(node):
    root = node.entity(Tree, "root")
    await root.post(Tree.measure, 2)
    await until(lambda: root.call(Tree.height), 3)
