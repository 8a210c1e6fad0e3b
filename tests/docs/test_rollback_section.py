"""What "Roll back" says about the tasks that a new release leaves behind."""

import pytest
import trio

from clusterkit import DurableEntity, TaskRun, call, saga
from clusterkit.testing import simulated


def release(acted, *steps, version=1):
    """Return a class whose saga does these steps, waits for an hour, and ships."""

    async def act(name: str) -> None:
        acted.append(name)

    class Order(DurableEntity[int], kind="order", version=version):
        @staticmethod
        def migrate(old, version):
            return old

        @call
        async def place(self, task: str, *args: int) -> None:
            self.state += 1
            await getattr(self, task).start(*args)

        @saga
        async def checkout(self, run: TaskRun) -> None:
            await self.work(run)

        async def work(self, run):
            for name in steps:
                await run.step(name, act, name)
            await run.sleep("wait", 3600)
            await run.step("ship", act, "ship")

    return Order


async def begin(sim, cls, *args):
    node = await sim.start("first", entities=[cls], store="db")
    await node.entity(cls, "17").call(cls.place, *args)
    await trio.sleep(5)
    await sim.stop("first")


async def run_for_hours(sim, name, cls):
    await sim.start(name, entities=[cls], store="db")
    await sim.skip(2 * 3600)
    await trio.sleep(30)
    await sim.stop(name)


@pytest.mark.parametrize(
    ("steps", "expected"),
    [("charge insure", "charge insure ship"), ("pay", "pay charge ship")],
)
@simulated
async def test_the_old_code_follows_its_own_steps(sim, steps, expected):
    acted = []
    await begin(sim, release(acted, *steps.split()), "checkout")
    await run_for_hours(sim, "old", release(acted, "charge"))
    assert acted == expected.split()


@pytest.mark.parametrize(
    ("version", "args", "event"),
    [
        (1, ["express"], "task_unknown"),
        (1, ["checkout", 5], "task_stuck"),
        (2, ["checkout"], "store_has_newer_rows"),
    ],
)
@simulated
async def test_a_saga_waits_for_the_new_code(sim, caplog, version, args, event):
    acted = []

    class New(release(acted, "charge", version=version)):
        @saga
        async def checkout(self, run: TaskRun, tip: int = 0) -> None:
            await self.work(run)

        @saga
        async def express(self, run: TaskRun) -> None:
            await self.work(run)

    await begin(sim, New, *args)
    await run_for_hours(sim, "old", release(acted, "charge"))
    assert acted == ["charge"]
    assert event in caplog.text
    await run_for_hours(sim, "new", New)
    assert acted == ["charge", "ship"]
