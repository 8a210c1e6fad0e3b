"""Which waiters listen for releases, and how soon the others notice one."""

import trio

from clusterkit.locks.claim import FRONT
from clusterkit.testing import simulated
from tests.store.locks.holders import DB, holding, start, take, waiting

PG = "postgresql://db/app"
scenario = simulated(seeds=[0])


@scenario
async def test_only_the_front_of_a_queue_listens_and_only_while_it_waits(sim):
    first, *others = await start(sim, "abcdefg", PG)
    listeners = sim.store(PG)._listeners
    await take(first.lock("x"))
    holder = await holding(first, first.lock("x"))
    await trio.sleep(0.1)
    assert not listeners
    waiters = [await waiting(node, node.lock("x", timeout=600)) for node in others]
    await trio.sleep(2)
    assert len(listeners) == FRONT
    for waiter in waiters:
        await holder.leave()
        with trio.fail_after(0.02):
            await waiter.granted.wait()
        holder = waiter
        await trio.sleep(0.33)
    await trio.sleep(2)
    assert not listeners


@scenario
async def test_without_notices_waiters_look_more_often_while_their_queue_moves(sim):
    async def work(node):
        for _ in range(5):
            async with node.lock("x", timeout=600):
                await trio.sleep(0.02)

    nodes = await start(sim, "abcdefgh", DB)
    with trio.fail_after(8 * 5 * 0.08):  # at the longest pause a turn takes 0.14 s
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(work, node)
