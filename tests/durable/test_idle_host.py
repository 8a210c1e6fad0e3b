"""What reminders and the searches for lost tasks and stale entities ask of the store."""

from functools import partial

import pytest
import trio

from clusterkit import DurableEntity, call, task
from clusterkit.store.database import Database
from tests.entities.reminders.alarms import once
from tests.waiting import until

pytestmark = pytest.mark.usefixtures("own_names")


@pytest.fixture
def modes(monkeypatch):
    """The modes of all requests, which each take 2 ms."""
    found, request = [], Database.request

    async def counted(self, work, mode, *args, **kwargs):
        found.append(mode)
        await trio.sleep(0.002)
        return await request(self, work, mode, *args, **kwargs)

    monkeypatch.setattr(Database, "request", counted)
    return found


class Base(DurableEntity[int]):
    @call
    async def begin(self, after: float) -> None:
        await self.remind("end", after=after)

    @call
    async def work(self) -> None:
        await self.wait.start()

    @task(durable=True)
    async def wait(self, run) -> None:
        await trio.sleep_forever()


def kind(name, rung):
    async def handle_reminder(self, reminder):
        rung.append(name)

    return type(Base)(name, (Base,), {"handle_reminder": handle_reminder}, kind=name)


@once
async def test_all_kinds_share_their_periodic_reads(sim, modes):
    rung = []
    kinds = [kind(f"k{n}", rung) for n in range(12)]
    node = await sim.start("a", entities=kinds, store="app.db")
    for n, cls in enumerate(kinds):
        await trio.sleep(0.13)
        await node.entity(cls, "x").call(cls.begin, 0.1 if n % 3 else 3600)
        if n % 2:
            await node.entity(cls, "x").call(cls.work)
    await trio.sleep(10)
    assert rung == [f"k{n}" for n in range(12) if n % 3]
    modes.clear()
    await trio.sleep(30)
    assert len(modes) <= 30 + 30 + 12  # posts, reminders, and all else


@once
async def test_reminders_that_are_due_together_share_their_reads(sim, modes):
    rung = []
    cls = kind("k", rung)
    node = await sim.start("a", entities=[cls], store="app.db")
    async with trio.open_nursery() as nursery:
        for n in range(200):
            nursery.start_soon(partial(node.entity(cls, str(n)).call, cls.begin, 2))
    modes.clear()
    await until(lambda: len(rung) == 200, 3)
    assert modes.count("read") <= 6
