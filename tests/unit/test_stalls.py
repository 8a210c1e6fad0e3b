"""A stall is no evidence against a store or a peer, and hides no dead one for ever."""

import sqlite3
from contextlib import closing
from random import Random

import pytest
import trio
from trio.testing import MockClock

from clusterkit import create_cluster
from clusterkit.errors import StoreDown
from clusterkit.net.node_identity import identify_node
from clusterkit.stalls import MAX_STALLS, AwakeTimeout, fail_after_awake
from tests.marks import few_seeds
from tests.unit.nodes import pair, virtual_with_io


def stall(seconds):
    trio.lowlevel.current_clock().jump(seconds)


@virtual_with_io
async def test_without_a_stall_a_timeout_is_exact():
    rng = Random(0)
    for _ in range(100):
        await trio.sleep(rng.uniform(0, 0.3))
        began, seconds = trio.current_time(), rng.uniform(0, 1) ** 3 * 5
        with pytest.raises(trio.TooSlowError), fail_after_awake(seconds):
            await trio.sleep_forever()
        assert trio.current_time() - began == pytest.approx(seconds)


@virtual_with_io
async def test_an_answer_in_time_counts_after_any_stall():
    rng = Random(0)
    for _ in range(60):
        with fail_after_awake(3):
            await trio.sleep(before := rng.uniform(0, 2.7))
            stall(rng.uniform(0, 5))
            await trio.sleep(2.7 - before)
        await trio.sleep(rng.uniform(0, 0.3))


@virtual_with_io
async def test_stall_after_stall_uses_a_timeout_up():
    stalls = 0
    with AwakeTimeout(4.5):
        while stalls < 100:
            stall(6)
            stalls += 1
            await trio.sleep(0.001)
    assert stalls == MAX_STALLS


@virtual_with_io
async def test_no_work_goes_on_after_the_longest_stall(monkeypatch):
    monkeypatch.setattr("clusterkit.stalls.MAX_STALLED", 60)
    with AwakeTimeout(1) as scope:
        stall(61)
        await trio.lowlevel.checkpoint()
    assert scope.cancelled_caught


@pytest.mark.parametrize("passes", range(0, 12, 2))
@virtual_with_io
async def test_a_handshake_outlasts_a_stall(passes):
    async def identify():
        assert (await identify_node(a.kernel, b.kernel.address)).name == b.name

    async with pair() as (a, b), trio.open_nursery() as nursery:
        nursery.start_soon(identify)
        for _ in range(passes):
            await trio.lowlevel.checkpoint()
        stall(10)


def test_a_save_outlasts_a_stall(tmp_path, caplog):
    path = tmp_path / "app.db"

    async def main():
        async with create_cluster("a", port=0, cookie="c", store=path) as node:
            with closing(sqlite3.connect(path)) as other:
                other.execute("begin immediate")
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(node.store.save, "k", "a", 0, 1)
                    await trio.testing.wait_all_tasks_blocked()
                    stall(60)
                    await trio.testing.wait_all_tasks_blocked()
                    other.rollback()
            assert (await node.store.load("k", "a"))[1] == 1

    trio.run(main, clock=MockClock(rate=1))
    assert "store_down" not in caplog.text


async def stutter(sim, host, times):
    for _ in range(times):
        await trio.sleep(0.01)
        sim.pause(host)
        await trio.sleep(6)
        sim.resume(host)


@few_seeds
async def test_a_host_that_keeps_stalling_finds_its_store_down_but_not_at_once(sim):
    database = (await sim.start("a", store="app.db")).store.database()
    sim.store("app.db").down(silent=True)

    async def read():
        with pytest.raises(StoreDown):
            await database.read("select 1")

    database.spawn(read)
    await stutter(sim, "a", 3)
    assert not database.is_down
    await stutter(sim, "a", MAX_STALLS)
    assert database.is_down


@few_seeds
async def test_a_host_that_keeps_stalling_finds_a_dead_peer(sim):
    a, b = await sim.start("a"), await sim.start("b")
    await a.meet(b.address)
    await trio.sleep(5)
    sim.pause("b")
    await stutter(sim, "a", 1)
    await trio.sleep(0.01)
    assert a.kernel.is_connected("b")
    await stutter(sim, "a", 40)
    assert a.members.state("b") == "dead"
    assert not a.kernel.is_connected("b")
    sim.resume("b")
