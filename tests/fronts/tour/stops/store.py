"""The store, its tables, locks and jobs."""

import pytest

from clusterkit.errors import ClusterError, LockLost, LockTimeout, Stale, WrongType
from tests.fronts.tour.visit import Needs


@Needs(store=True)
async def versions(node, stranger):
    store = node.store
    assert store.is_configured
    assert await store.load("price", "tea") == (0, None)
    version = await store.save("price", "tea", 0, 3)
    assert await stranger.store.load("price", "tea") == (version, 3)
    with pytest.raises(Stale):
        await store.save("price", "tea", 0, 4)
    assert (await store.statistics()).failures == 1
    assert [key async for key in store.keys("price")] == ["tea"]
    assert await store.delete("price", "tea")
    assert await store.load("price", "tea") == (0, None)


@Needs(store=True)
async def tables(node):
    table = node.store.table("shop")
    await table.set("tea", 3)
    assert await table.setdefault("tea", 9) == 3
    assert await table.setdefault("jam", 5) == 5
    assert await table.update("tea", lambda price: price + 1) == 4
    assert await table.get("tea") == 4
    assert await table.contains("tea")
    assert [key async for key in table] == ["jam", "tea"]
    assert [key async for key in table.keys("t")] == ["tea"]
    assert [value async for value in table.values()] == [5, 4]
    assert [item async for item in table.items("j")] == [("jam", 5)]
    assert await table.pop("jam") == 5
    assert await table.delete("tea")
    assert not await table.contains("tea")

    assert await table.add("staff", "ann")
    assert await table.is_member("staff", "ann")
    assert await table.discard("staff", "ann")
    assert not await table.is_member("staff", "ann")

    assert await table.set_field("hours", "from", 9)
    assert await table.set_field("hours", "to", 17)
    assert await table.get_field("hours", "to") == 17
    assert await table.delete_field("hours", "to")
    assert await table.get("hours") == {"from": 9}
    with pytest.raises(WrongType):
        await table.add("hours", "ann")

    assert await table.count() == 1
    await table.clear()
    assert await table.count() == 0


@Needs(store=True)
async def locks(node, stranger):
    lock = node.lock("report")
    async with lock as grant:
        grant.check()
        assert grant.remaining > 0
        [holder] = (await lock.status()).holders
        assert (holder.node, holder.token) == ("foo", grant.token)
        with pytest.raises(LockTimeout):
            async with stranger.lock("report", timeout=0):
                pass
    assert grant.remaining == 0
    with pytest.raises(LockLost):
        grant.check()
    async with stranger.lock("report") as later:
        assert later.token > grant.token

    seats = node.semaphore("seats", size=2)
    async with seats, stranger.semaphore("seats", size=2):
        status = await seats.status()
        assert (status.size, [h.node for h in status.holders]) == (2, ["foo", "baz"])


@Needs(store=True)
async def jobs(node, stranger):
    attempts = []

    async def work(run):
        run.check()
        attempts.append((run.attempt, await node.call("counter", "add", 1)))

    for each in (node, stranger):
        job = await each.once("migrate", work)
        await job.wait()
        assert attempts == [(1, 1)]

    job = await node.once("yearly", work, every="0 0 1 1 *")
    await job.cancel()
    with pytest.raises(ClusterError, match="cancel"):
        await job.wait()
