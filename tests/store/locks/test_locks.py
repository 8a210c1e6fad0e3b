"""Locks and semaphores in virtual time."""

from math import inf, nan

import pytest
import trio

from clusterkit import GenServer
from clusterkit.errors import (
    ConfigError,
    LockHeld,
    LockLost,
    LockTimeout,
    SizeDiffers,
    StoreDown,
    StoreFull,
)
from clusterkit.node.lock_and_job_methods import locks_of
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.store.locks.holders import DB, Holder, holding, is_free, start, take, waiting
from tests.store.nodes import together
from tests.waiting import until

scenario = simulated(seeds=[0])


@scenario
async def test_bad_input_is_refused_at_once(sim):
    bare, node = await sim.start("bare"), await sim.start("a", store=DB)
    for use in (
        bare.lock,
        lambda n: bare.semaphore(n, size=1),
        lambda n: bare.once(n, print),
    ):
        with pytest.raises(ConfigError, match="no store"):
            use("x")
    bad = {
        "name": ["", None, b"x", "x" * 1025, "a\0", "\ud800"],
        "ttl": [0, -5, nan, inf, 10**400, "3", None, True],
        "timeout": [-1, nan, "3", None],
        "size": [0, -1, 1.5, True, "3", 1_000_001],
    }
    for option, values in bad.items():
        for value in values:
            with pytest.raises(ConfigError, match=option):
                node.semaphore(**{"name": "x", "size": 1, option: value})
            if option != "size":
                with pytest.raises(ConfigError, match=option):
                    node.lock(**{"name": "x", option: value})


@Promise("lock-is-exclusive")
@scenario
async def test_a_wait_ends_while_the_holder_renews(sim):
    a, b = await start(sim)
    async with a.lock("x", ttl=9) as grant:
        for options, seconds in (({"timeout": 0}, 0), ({"timeout": 2}, 2), ({}, 60)):
            began = sim.now
            with pytest.raises(LockTimeout):
                await take(b.lock("x", **options))
            assert sim.now - began == pytest.approx(seconds, abs=0.01)
            assert 5 < grant.remaining < 8.1
        with trio.move_on_after(1):
            await take(b.lock("x"))
    with pytest.raises(LockLost, match="block has ended"):
        grant.check()
    assert await is_free(b)
    assert sim.store(DB).execute("select * from ck_claim") == []
    assert not locks_of(b)._claims


@Promise("lock-is-exclusive")
@scenario
async def test_a_second_entry_leaves_the_first_alone(sim):
    a, b = await start(sim)
    async with a.lock("x") as grant:
        with pytest.raises(LockHeld, match="reentrant=True"):
            await take(a.lock("x"))
        assert await take(a.lock("x", reentrant=True)) == grant.token
        assert await take(a.lock("x", reentrant=True, shared=True)) == grant.token
        [child] = await together(take(a.lock("x", reentrant=True, timeout=1)))
        assert isinstance(child, LockTimeout)
        assert not await is_free(b)
    async with a.lock("x", shared=True):
        with pytest.raises(LockHeld, match="as a reader"):
            await take(a.lock("x", reentrant=True))
        assert not await is_free(b)
    gpu = a.semaphore("x", size=1, reentrant=True)
    async with gpu as grant:
        assert await take(gpu) == grant.token
        with pytest.raises(SizeDiffers):
            await take(a.semaphore("x", size=2, reentrant=True))


@scenario
async def test_an_error_of_the_block_comes_out_as_it_is(sim):
    a, b = await start(sim)
    with pytest.raises(KeyError):
        async with a.lock("x"):
            raise KeyError
    assert await is_free(b)


@Promise("lock-is-exclusive")
@pytest.mark.parametrize("silent", [False, True])
@scenario
async def test_the_block_is_cancelled_before_the_next_holder_enters(sim, silent):
    a, b = await start(sim)
    first = await holding(a, a.lock("x", ttl=3))
    second = await waiting(b, b.lock("x"))
    sim.store(DB).down("a", silent=silent)
    await trio.sleep(2.1)
    sim.store(DB).up("a")
    await trio.sleep(3)
    first.grant.check()
    sim.store(DB).down("a", silent=silent)
    await first.over.wait()
    assert isinstance(first.error, LockLost)
    await trio.sleep(0.29)
    assert second.grant is None
    await second.granted.wait()
    with pytest.raises(StoreDown):
        await take(a.lock("y", timeout=inf))


@Promise("lock-is-exclusive")
@scenario
async def test_a_block_that_cannot_be_cancelled_is_told_at_its_end(sim):
    a, b = await start(sim)

    async def work():
        async with a.lock("x", ttl=3):
            with trio.CancelScope(shield=True):
                sim.store(DB).down("a")
                await trio.sleep(2.8)
                sim.store(DB).up()
                await trio.sleep(5)
                assert not await is_free(b)

    with pytest.raises(LockLost, match="not renewed"):
        await work()


@Promise("fencing-token-grows")
@scenario
async def test_a_holder_whose_rows_are_gone_is_told(sim):
    [a] = await start(sim, "a")
    holder = await holding(a, a.semaphore("x", size=2, ttl=3))
    sim.store(DB).execute("delete from ck_claim")
    sim.store(DB).execute("delete from ck_lock")
    await holder.over.wait()
    assert "expired in the store" in str(holder.error)
    assert await take(a.semaphore("x", size=3)) > holder.grant.token


@Promise("lock-is-exclusive")
@scenario
async def test_a_slow_or_full_store_grants_nothing(sim):
    [a] = await start(sim, "a")
    sim.store(DB).latency(1.5)
    with pytest.raises(StoreDown, match="longer ttl"):
        await take(a.lock("x", ttl=1))
    sim.store(DB).fill()
    with pytest.raises(StoreFull):
        await take(a.lock("x"))


@scenario
async def test_lost_answers_and_cancelled_joins_leave_no_claim(sim):
    [a] = await start(sim, "a")
    sim.store(DB).lose_answers(0.4)
    for n in range(30):
        with trio.move_on_after(n / 5000):
            await take(a.lock("x"))
        await take(a.lock("x", timeout=10))


KINDS = {
    "writer": lambda node: node.lock("x", ttl=5),
    "reader": lambda node: node.lock("x", ttl=5, shared=node.name == "a"),
    "slot": lambda node: node.semaphore("x", size=1, ttl=5),
}


@Promise("lock-is-exclusive")
@Promise("fencing-token-grows")
@pytest.mark.parametrize("kind", KINDS)
@scenario
async def test_a_claim_outlives_all_nodes_until_its_ttl(sim, kind):
    [a] = await start(sim, "a")
    began = sim.now
    holder = await holding(a, KINDS[kind](a))
    await sim.crash("a")
    await trio.sleep(2)
    [b] = await start(sim, "b")
    sim.store(DB).set_clock(-3600)
    assert await take(KINDS[kind](b)) > holder.grant.token
    assert 5 < sim.now - began < 5.05


@Promise("lock-is-exclusive")
@pytest.mark.parametrize("kind", ["writer", "slot"])
@scenario
async def test_the_ring_and_other_nodes_do_not_matter(sim, kind):
    a, b, c, d = await start(sim, "abcd")
    holder = await holding(a, KINDS[kind](a))
    for node in (b, c, d):
        await node.meet(a.address)
    waiter = await waiting(b, KINDS[kind](b))
    await sim.stop("c")
    await sim.crash("d")
    sim.partition({"a"}, {"b"})
    await trio.sleep(12)
    assert waiter.grant is None
    await holder.leave()
    await waiter.leave()


@Promise("lock-waiters-in-order")
@pytest.mark.parametrize("kind", ["writer", "slot"])
@scenario
async def test_a_busy_node_does_not_starve_another(sim, kind):
    a, b = await start(sim, store="postgresql://db/app")
    many = []
    for _ in range(4):
        many.append(Holder(a, KINDS[kind](a)))
        await trio.sleep(0.1)
    other = await waiting(b, KINDS[kind](b))
    await trio.sleep(11)  # waiters keep their places for longer than the ttl
    assert [w.node for w in (await KINDS[kind](b).status()).waiters] == ["a", "b"]
    with trio.fail_after(0.08):  # by notices, not by polling
        for holder in (*many[:2], other, *many[2:]):
            await holder.leave()


@Promise("lock-is-exclusive")
@pytest.mark.parametrize("cleanup", [1, 8])
@scenario
async def test_a_node_that_ends_releases_only_after_the_block(sim, cleanup):
    a, b = await start(sim)
    seen = []

    async def hold():
        async with a.lock("x"):
            seen.append("held")
            try:
                await trio.sleep_forever()
            finally:
                with trio.CancelScope(shield=True):
                    await trio.sleep(cleanup)
                    seen.append(await is_free(b))

    async def stop():
        await until(lambda: seen)
        waiter = await waiting(a, a.lock("x"))
        await sim.stop("a")
        return waiter.error

    assert [type(e) for e in await together(hold(), stop())] == [LockLost, StoreDown]
    assert seen == ["held", False]
    assert await is_free(b) == (cleanup == 1)  # otherwise it has to expire
    with pytest.raises(StoreDown, match="has ended"):
        await take(a.lock("y"))


@scenario
async def test_locks_work_during_a_shutdown(sim):
    tokens = []

    class Last(GenServer):
        async def terminate(self, reason):
            tokens.append(await take(self.node.lock("y")))

    node = await sim.start("a", store=DB, actors={"last": Last})
    async with node.lock("x"):
        await node.shutdown()
    assert tokens


@Promise("lock-is-exclusive")
@scenario
async def test_a_lease_ends_before_its_row_even_if_answers_are_slow(sim):
    [a] = await start(sim, "a")
    sim.store(DB).latency(0.9)
    async with a.lock("x", ttl=3) as grant:
        for _ in range(40):
            [(left,)] = sim.store(DB).execute(
                "select expires - lease_clock() from ck_claim"
            )
            assert 0 < grant.remaining <= left / 1e6 - 0.3
            await trio.sleep(0.1)


@Promise("lock-is-exclusive")
@pytest.mark.parametrize("size", [None, 2], ids=["lock", "semaphore"])
@scenario
async def test_a_dead_holder_keeps_its_place_for_30_seconds(sim, size):
    def lock(node):
        return node.semaphore("x", size=size) if size else node.lock("x")

    a, b = await start(sim)
    for _ in range((size or 1) - 1):
        await holding(b, lock(b))
    began = sim.now
    await holding(a, lock(a))
    await sim.crash("a")
    first, second = await waiting(b, lock(b)), Holder(b, lock(b))
    await trio.sleep(began + 29.99 - sim.now)
    assert first.grant is None
    await trio.sleep(0.5)
    assert (bool(first.grant), second.grant) == (True, None)


@Promise("lock-waiters-in-order")
@scenario
async def test_nodes_enter_in_the_order_in_which_they_have_asked(sim):
    first, *others = await start(sim, "agcfbed")
    line = [await holding(first, first.lock("x"))]
    line += [await waiting(node, node.lock("x")) for node in others]
    await trio.sleep(11)  # longer than the lease of a waiter
    line.append(await waiting(first, first.lock("x")))
    while line:
        await until(lambda: any(one.grant for one in line))
        assert [one for one in line if one.grant] == line[:1]
        await line.pop(0).leave()
