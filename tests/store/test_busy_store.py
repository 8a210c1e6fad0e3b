"""Background reads hold up no call, batches are bounded, and connections stay."""

from __future__ import annotations

import threading

import pytest
import trio

from clusterkit import DurableEntity, call, task
from clusterkit.durable.answers.statements import CALLERS
from clusterkit.errors import StoreDown
from clusterkit.store.engine import Attempt
from clusterkit.store.pool import Pool
from clusterkit.store.state import batch
from clusterkit.store.state.load_query import read_snapshots
from clusterkit.store.tasks.loads import TASK_RECORDS
from clusterkit.testing import simulated
from tests.store.nodes import node_with, together
from tests.waiting import until


@pytest.fixture(params=["sqlite", "postgres"])
def store(request, tmp_path):
    if request.param == "sqlite":
        return str(tmp_path / "app.db")
    return request.getfixturevalue("postgres_url")


class Page(DurableEntity[str], kind="page"):
    @call
    async def write(self, text: str, note: str = "") -> int:
        self.state = text
        if note:
            await self.keep.start(note)
        return len(text)

    @call
    def read(self) -> str:
        return self.state

    @task(durable=True)
    async def keep(self, run, note):
        await trio.sleep_forever()


async def test_a_slow_background_read_holds_up_no_call_and_is_no_outage(store, caplog):
    begun, may_end = threading.Event(), threading.Event()

    def scan(_):
        begun.set()
        may_end.wait()

    async with node_with(store, entities=[Page]) as node:
        database = node.store.database()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(database.read_in_background, scan)
                await until(begun.is_set)
                assert await node.entity(Page, "cold").call(Page.read) == ""
                with pytest.raises(StoreDown, match="took over"):
                    await database.read_in_background(scan, 0.01)
                assert not database.is_down
                may_end.set()
        finally:
            may_end.set()
    assert "store_down" not in caplog.text


async def test_a_load_ends_where_its_room_does(store):
    async with node_with(store, entities=[Page]) as node:
        for key, size, note in ("a", 100, ""), ("b", 5000, ""), ("c", 0, "x" * 5000):
            await node.entity(Page, key).call(Page.write, "x" * size, note)
        branches = CALLERS, TASK_RECORDS

        async def sizes(keys, room):
            names = [("page", key) for key in keys]
            found = await node.store.database().read_in_background(
                lambda t: read_snapshots(names, branches, room, t)
            )
            return [(one.data or b"").count(b"x") for one in found]

        assert await sizes("zabc", 20_000) == [0, 100, 5000, 0]
        assert await sizes("zaba", 1000) == [0, 100]
        assert await sizes("ba", 1000) == [5000]  # the first one always comes
        assert await sizes("aca", 1000) == [100]  # the arguments of tasks count


async def test_loads_that_do_not_fit_come_with_the_next_batches(store, monkeypatch):
    monkeypatch.setattr(batch, "LOAD_BYTES", 2500)
    async with node_with(store) as node:
        values = {str(n): str(n) * 1000 for n in range(10)}
        await together(*(node.store.save("k", k, 0, v) for k, v in values.items()))
        loads = node.store.rows().loads
        before = loads.batches
        found = await together(*(node.store.load("k", key) for key in values))
        assert [value for _, value in found] == list(values.values())
        assert loads.batches - before >= 5


@pytest.mark.parametrize("durable", [False, True])
@simulated(seeds=[0])
async def test_a_batch_that_has_timed_out_comes_again_smaller(
    sim, durable, monkeypatch
):
    node = await sim.start("a", entities=[Page], store="app.db")
    rows, sizes = node.store.rows(), []
    request = node.store.database().request

    async def slow_link(work, mode, *args, **kwargs):
        if mode == "save":
            sizes.append(len(work._saves))
            if sizes[-1] > 50:
                await trio.sleep(node.store.database().timeout)
                raise StoreDown("no answer", "not done")
        return await request(work, mode, *args, **kwargs)

    async def save(key):
        if durable:
            return await node.entity(Page, key).call(Page.write, "x")
        for _ in range(6):
            if type((await together(rows.save("k", key, 0, b"x")))[0]) is int:
                return 1
        return 0

    monkeypatch.setattr(node.store.database(), "request", slow_link)
    monkeypatch.setattr(batch, "BATCH", 100)
    monkeypatch.setattr("clusterkit.entities.admission.pace.FIRST_SIZE", 200)
    assert await together(*(save(str(n)) for n in range(100))) == [1] * 100
    first = next(n for n, size in enumerate(sizes) if size > 50)
    assert max(sizes[first + 1 : first + 2]) <= sizes[first] // 4


async def test_a_pool_keeps_the_connections_that_it_has_had_to_replace(monkeypatch):
    monkeypatch.setattr("clusterkit.store.pool.SPARE", 0.01)
    opened, closed, both = [], [], threading.Barrier(2)

    class Connection:
        def __init__(self):
            opened.append(self)

        def run(self, *_):
            both.wait()

        def close(self):
            closed.append(self)

    pool, rounds = Pool(Connection, 1, lambda: rounds.append(1) or 60), []

    async def overlap():
        await together(*(pool.run(None, mode, Attempt()) for mode in ("read", "save")))

    await overlap()
    await until(lambda: closed)
    await overlap()
    goal = len(rounds) + 40  # the reaper has looked ten times
    await until(lambda: len(rounds) >= goal)
    await overlap()
    assert (len(opened), len(closed)) == (3, 1)
    await pool.aclose()
