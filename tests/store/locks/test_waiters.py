"""Waiters that die, sizes that change, and clocks that go back."""

from datetime import timedelta

import pytest
import trio

from clusterkit.errors import ConfigError, LockTimeout, SizeDiffers
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.store.locks.holders import DB, holding, start, take, waiting
from tests.store.nodes import node_with

scenario = simulated(seeds=[0])
KINDS = {
    "writer": lambda node: node.lock("x", ttl=600),
    "reader": lambda node: node.lock("x", ttl=600, shared=node.name == "b"),
    "slot": lambda node: node.semaphore("x", size=1, ttl=600),
}


@pytest.mark.parametrize("fault", ["crash", "pause", "outage"])
@pytest.mark.parametrize("kind", KINDS)
@scenario
async def test_a_dead_waiter_costs_seconds_and_is_never_the_holder(sim, kind, fault):
    a, b, c = await start(sim, "abc")
    lock = KINDS[kind]
    holder = await holding(a, lock(a))
    await waiting(b, lock(b))
    if fault == "crash":
        await sim.crash("b")
    else:
        (sim.pause if fault == "pause" else sim.store(DB).down)("b")
    await holder.leave()
    status = await lock(c).status()
    assert (status.holders, [w.node for w in status.waiters]) == ((), ["b"])
    with trio.fail_after(5.1):
        await take(lock(c))
    if fault == "pause":
        sim.resume("b")


@Promise("lock-waiters-in-order")
@Promise("lock-is-exclusive")
@scenario
async def test_a_waiter_keeps_its_place_and_then_gets_its_whole_ttl(sim):
    a, b = await start(sim)
    holder = await holding(a, a.lock("x"))
    waiter = await waiting(b, b.lock("x", ttl=600))
    [place] = (await a.lock("x").status()).waiters
    await trio.sleep(12)
    await holder.leave()
    await waiter.granted.wait()
    [held] = (await a.lock("x").status()).holders
    assert (held.node, held.token) == ("b", place.token)
    assert held.remaining > 599 > waiter.grant.remaining > 539


@Promise("lock-is-exclusive")
@pytest.mark.parametrize(("before", "after"), [(2, 3), (3, 2)])
async def test_a_semaphore_in_use_changes_its_size(store_url, before, after):
    async with node_with(store_url) as node:

        def gpu(size, previous=None):
            return node.semaphore("x", size=size, previous_size=previous, timeout=0)

        async def fill(semaphore, size):
            while len(holders) < size:
                holders.append(await holding(node, semaphore))
            with pytest.raises(LockTimeout):
                await take(semaphore)
            assert len((await semaphore.status()).holders) == len(holders)

        old, new = gpu(before), gpu(after, before)
        holders = [await holding(node, new)]
        await fill(old, before)
        await fill(new, after)
        for other in (gpu(after), gpu(7, after), gpu(7)):
            with pytest.raises(SizeDiffers, match="previous_size="):
                await take(other)
        for _ in range(before - 1):
            await holders.pop(1).leave()
        await fill(new, after)
        assert (await new.status()).size == after
        await holders.pop().leave()
        await take(gpu(7, after))  # the next change
        await fill(gpu(after), after)  # a deploy that leaves out the previous size
        await holders.pop().leave()
        await fill(new, after)
        for holder in holders:
            await holder.leave()


@pytest.mark.parametrize("size", [1, 2])
async def test_a_lease_from_a_clock_that_was_ahead_ends(postgres_url, caplog, size):
    def died_next_year(transaction):
        transaction.execute("insert into ck_lock values ('semaphore/x', 1, 1)")
        transaction.execute(
            "insert into ck_claim values "
            "('semaphore/x', 1, 'f b', 1, 60000000, {now} + 31536000000000)"
        )

    async with node_with(postgres_url) as node:
        await node.store.database().transact(died_next_year)
        gpu = node.semaphore("x", size=size, timeout=0)
        with pytest.raises(LockTimeout if size == 1 else SizeDiffers):
            await take(gpu)
        [holder] = (await gpu.status()).holders
        assert 0 < holder.remaining <= 60
        assert "lock_clock_went_back lock=semaphore/x" in caplog.text


@scenario
async def test_times_may_be_timedeltas(sim):
    a, b = await start(sim)
    times = {"ttl": timedelta(minutes=2), "timeout": timedelta(seconds=3)}
    for make in (
        lambda n: n.lock("x", **times),
        lambda n: n.semaphore("x", size=1, **times),
    ):
        async with make(a) as grant:
            assert 107 < grant.remaining <= 108
            with pytest.raises(LockTimeout, match="within 3 s"):
                await take(make(b))
    await a.once("job", print, ttl=times["ttl"]).wait()
    for bad in (
        {"ttl": timedelta(0)},
        {"timeout": timedelta(-1)},
        {"previous_size": 0},
    ):
        with pytest.raises(ConfigError, match=next(iter(bad))):
            a.semaphore("x", size=1, **bad)
