"""A host that returns from a freeze keeps what its stored entities answer from then on."""

from __future__ import annotations

import pytest
import trio

from clusterkit import TaskRun, call, task
from clusterkit.cluster.reserved_names import ENTITIES
from clusterkit.entities import hibernation
from clusterkit.entities.saving.thaw import LONGEST_PAUSE, LONGEST_WAIT
from clusterkit.errors import ClusterError
from clusterkit.testing import simulated
from tests.sim.rings import until

from .carts import Cart, cart, counts, hosts, key_at

once = simulated(seeds=[0])


def stopping_in(seconds):
    class Slow(Cart):
        async def terminate(self, reason):
            await trio.sleep(seconds if reason == "moved" else 0)

    return Slow


class Busy(Cart):
    @call
    async def work(self):
        await self.job.start()

    @task(grace=30)
    async def job(self, run: TaskRun):
        await trio.sleep(100)


async def start(sim, seconds):
    """Return three hosts, and a key of the last one that has a saved value."""
    _, a, b, c = await hosts(sim, "abc", stopping_in(seconds), store="app.db")
    key = key_at(a, "c")
    await cart(a, key).call(Cart.buy, 0)
    await trio.sleep(5)
    return a, b, c, key


async def freeze_and_thaw(sim, a, key):
    sim.pause("c")
    await until(lambda: a.owner(key, kind="cart").id != "c", 30)
    await cart(a, key).within(15).call(Cart.add, "elsewhere")
    sim.resume("c")


@pytest.mark.parametrize("hibernates", [False, True])
@pytest.mark.parametrize("seconds", [0.02, 0.5])
@simulated(seeds=range(3))
async def test_answers_after_a_thaw_are_kept(sim, seconds, hibernates, monkeypatch):
    monkeypatch.setattr(hibernation, "INTERVAL", 0.5 if hibernates else 1000)
    a, _, c, key = await start(sim, seconds)
    await freeze_and_thaw(sim, a, key)
    await trio.sleep(0.05)
    for n in range(1, 40):
        await cart(c, key).call(Cart.add, n)
        await trio.sleep(0.1)
    assert await cart(a, key).call(Cart.get) == [0, "elsewhere", *range(1, 40)]


@pytest.mark.parametrize("delay", [0.03, 0.1])
@simulated(seeds=range(6))
async def test_answers_are_kept_although_news_travel_slowly(sim, delay):
    a, _, _, key = await start(sim, 0.02)
    sim.network.everywhere(delay=delay)
    await freeze_and_thaw(sim, a, key)
    await until(lambda: a.owner(key, kind="cart").id == "c", 10)
    await trio.sleep(delay)
    for n in range(1, 20):
        await cart(a, key).call(Cart.add, n)
        await trio.sleep(0.1)
    assert (await cart(a, key).call(Cart.get))[-19:] == [*range(1, 20)]


@pytest.mark.parametrize("phase", [0, 1, 2])  # of the other host's autosave
@once
async def test_answers_are_kept_although_a_copy_stays_for_its_task(sim, phase):
    _, a, _, c = await hosts(sim, "abc", Busy, store="app.db")
    key = key_at(a, "c")
    await cart(a, key).call(Cart.buy, 0)
    await trio.sleep(5)
    sim.pause("c")
    await until(lambda: a.owner(key, kind="cart").id != "c", 30)
    await cart(a, key).within(15).call(Busy.work)
    await trio.sleep(phase)
    await cart(a, key).call(Cart.add, "elsewhere")
    sim.resume("c")
    await trio.sleep(0.05)
    for n in range(1, 40):
        await cart(c, key).call(Cart.add, n)
        await trio.sleep(0.1)
    assert await cart(a, key).call(Cart.get) == [0, "elsewhere", *range(1, 40)]


@once
async def test_the_pause_ends_although_a_copy_does_not_stop(sim):
    a, _, c, key = await start(sim, 8)
    await freeze_and_thaw(sim, a, key)
    thaw = sim.now
    await trio.sleep(0.5)
    await cart(c, key).call(Cart.get)
    assert LONGEST_WAIT <= sim.now - thaw <= LONGEST_PAUSE


@simulated(seeds=range(3))
async def test_the_sides_of_a_partition_do_not_wait_for_each_other(sim):
    a, _, c, key = await start(sim, 0.02)
    other = key_at(a, "a")
    sim.partition({"a", "b", "web"}, {"c"})
    await until(lambda: a.owner(key, kind="cart").id != "c", 30)
    await until(lambda: c.owner(other, kind="cart").id == "c", 30)
    await cart(a, key).within(15).call(Cart.add, 1)
    await cart(c, other).within(15).call(Cart.add, 1)
    sim.heal()
    await until(lambda: c.owner(other, kind="cart").id == "a", 60)
    began = sim.now
    await until(lambda: counts(c).moved, 10)
    assert sim.now - began < 0.5


@pytest.mark.parametrize("stall", [1.5, 2.5, 3.0])
@once
async def test_a_mere_suspicion_pauses_nothing(sim, stall):
    a, _, c, key = await start(sim, 0)
    sim.pause("c")
    await trio.sleep(stall)
    sim.resume("c")
    for n in range(60):
        await trio.sleep(0.05)
        await cart(a, key).within(0.1).call(Cart.add, n)
    assert counts(c).started == 1


@pytest.mark.parametrize("stall", [1.5, 2.5])
@once
async def test_nor_does_it_while_another_host_waits_out_a_grace(sim, stall):
    _, a, b, _ = await hosts(sim, "abc", Busy, store="app.db")
    key = key_at(a, "c")
    await cart(a, key).call(Cart.buy, 0)
    await cart(a, key_at(a, "b")).call(Busy.work)
    b.set_online(False)
    await trio.sleep(2)
    sim.pause("c")
    await trio.sleep(stall)
    sim.resume("c")
    for n in range(50):
        await trio.sleep(0.05)
        await cart(a, key).within(0.1).call(Cart.add, n)


@once
async def test_the_question_of_a_thawed_host_is_checked(sim):
    a, *_ = await start(sim, 0)
    other = f"{ENTITIES}@b"
    assert await a.call(other, "absence", 0, 0) == [False, True]
    with pytest.raises(ClusterError, match="whole numbers"):
        await a.call(other, "absence", "0", None)
