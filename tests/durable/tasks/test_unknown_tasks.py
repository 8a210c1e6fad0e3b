"""A host logs the stored tasks that its class lacks, although no key starts."""

import pytest
import trio

from clusterkit import DurableEntity, call, task
from clusterkit.errors import StoreError
from clusterkit.sagas.recovery import unknown_tasks
from clusterkit.testing import simulate, simulated


class Bare(DurableEntity[int], kind="trial"):
    idle = 1


class Other(Bare, kind="trial"):
    @task(durable=True, grace=0.1)
    async def remind(self, run):
        await run.sleep("period", 86_400)


class Old(Other, kind="trial"):
    @call
    async def begin(self):
        await self.expire.start()

    @task(durable=True, grace=0.1)
    async def expire(self, run):
        await run.sleep("period", 86_400)


def warnings(caplog):
    return [text for text in caplog.messages if "task_unknown" in text]


@pytest.mark.parametrize("cls", [Bare, Other, Old])
def test_a_host_searches_once(cls, caplog, monkeypatch):
    reads, page = [], unknown_tasks._page
    monkeypatch.setattr(unknown_tasks, "PAGE", 2)
    monkeypatch.setattr(unknown_tasks, "_page", lambda *a: reads.append(a) or page(*a))

    async def main(sim):
        old = await sim.start("old", entities=[Old], store="app.db")
        for key in "abc":
            await old.entity(Old, key).call(Old.begin)
        await trio.sleep(10)
        states = await old.store.database().read("select state from ck_task")
        assert states == [("parked",)] * 3
        await sim.stop("old")
        reads.clear()
        await sim.start("new", entities=[cls], store="app.db")
        await trio.sleep(100)
        assert len(reads) == (1 if cls is Old else 2)

    simulate(main)
    found = ["entity=trial/c task=expire n=3" in text for text in warnings(caplog)]
    assert found == ([] if cls is Old else [True])


def test_a_task_that_begins_during_the_deploy(caplog):
    async def main(sim):
        old = await sim.start("old", entities=[Old], store="app.db")
        await sim.start("new", entities=[Bare], store="app.db", seeds=[old.address])
        await trio.sleep(10)
        owner = old._runtime.router.owner
        key = next(k for k in map(str, range(99)) if owner(f"trial/{k}") == "old")
        await old.entity(Old, key).call(Old.begin)
        assert not warnings(caplog)
        await sim.stop("old")
        await trio.sleep(10)
        assert len(warnings(caplog)) == 1

    simulate(main)


def test_a_search_that_fails_is_repeated(caplog, monkeypatch):
    def refuse(*_):
        raise StoreError("permission denied")

    async def main(sim):
        old = await sim.start("old", entities=[Old], store="app.db")
        await old.entity(Old, "a").call(Old.begin)
        await sim.stop("old")
        monkeypatch.setattr(unknown_tasks, "_page", refuse)
        await sim.start("new", entities=[Bare], store="app.db")
        await trio.sleep(10)
        monkeypatch.undo()
        await trio.sleep(19.5)
        assert not warnings(caplog)
        await trio.sleep(1)
        assert len(warnings(caplog)) == 1

    simulate(main)


@simulated(seeds=[0])
async def test_only_a_departure_makes_one_host_search_again(sim, caplog):
    old = await sim.start("old", entities=[Old], store="app.db")
    await old.entity(Old, "a").call(Old.begin)
    await trio.sleep(3)
    for name in "abc":
        await sim.start(name, entities=[Bare], store="app.db", seeds=[old.address])
    await sim.converged()
    await trio.sleep(1)
    assert len(warnings(caplog)) == 3
    await sim.stop("old")
    await trio.sleep(2)
    assert len(warnings(caplog)) == 4
