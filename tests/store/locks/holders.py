"""Tasks that hold locks for tests."""

import trio

from clusterkit.errors import LockTimeout, StoreError


class Holder:
    """Takes a lock in a task of a node, so that it pauses and crashes with the node."""

    def __init__(self, node, lock):
        self.grant = self.error = None
        self.granted, self.over, self._leave = trio.Event(), trio.Event(), trio.Event()
        node.store.database().spawn(self._hold, lock)

    async def _hold(self, lock):
        try:
            async with lock as self.grant:
                self.granted.set()
                await self._leave.wait()
        except StoreError as error:
            self.error = error
        self.over.set()

    async def leave(self):
        self._leave.set()
        await self.over.wait()
        assert self.error is None


async def holding(node, lock):
    holder = Holder(node, lock)
    await holder.granted.wait()
    return holder


async def waiting(node, lock):
    holder = Holder(node, lock)
    while node.name not in [w.node for w in (await lock.status()).waiters]:
        assert holder.grant is None
        await trio.sleep(0.005)
    return holder


async def take(lock):
    async with lock as grant:
        return grant.token


async def is_free(node, name="x"):
    try:
        return bool(await take(node.lock(name, timeout=0)))
    except LockTimeout:
        return False


DB = "app.db"


async def start(sim, names="ab", store=DB):
    return [await sim.start(name, store=store) for name in names]
