"""An entity exports pages in a task, and meanwhile answers calls for its progress.

The task is not durable, so it needs no store, and a crash or a move interrupts it for good. A
handler can run at each `await` of the task. So the task changes the state only inside `run.turn()`,
which waits in the mailbox as a message does. Callers wait during that block, so the slow work comes
before it. A cancelled task cannot enter the block again, so the hook sets the final status.
"""

import asyncio

from clusterkit import TaskRun, aio, call, task
from clusterkit.testing.aio import AioSimulation, simulated


class Export(aio.Entity, kind="export"):
    written = 0
    status = "new"

    @call
    async def begin(self, pages: int) -> None:
        await self.write.start(pages)  # raises TaskRunning if it runs already
        self.written, self.status = 0, "running"

    @call
    async def abort(self) -> None:
        await self.write.cancel()

    @call
    def progress(self) -> str:
        return f"{self.status}, {self.written} pages"

    @task(grace=60)
    async def write(self, run: TaskRun, pages: int) -> None:
        for _ in range(pages):
            await asyncio.sleep(1)  # the slow work
            async with run.turn():
                self.written += 1

    @write.ended
    def finished(self, run: TaskRun) -> None:
        self.status = str(run.outcome)


@simulated
async def test_an_export_can_be_aborted(sim: AioSimulation) -> None:
    export = await sim.entity(Export)
    await export.call(Export.begin, 100)
    await asyncio.sleep(2.5)
    assert await export.call(Export.progress) == "running, 2 pages"
    await export.call(Export.abort)
    assert await export.call(Export.progress) == "cancelled, 2 pages"


if __name__ == "__main__":
    test_an_export_can_be_aborted()
    print("all seeds pass")
