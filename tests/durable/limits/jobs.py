"""Sagas with one limited step each, and hosts that share the limit."""

import trio

from clusterkit import Limit
from tests.durable.limits.tries import until
from tests.durable.tasks.sagas import IDLE, STORE, Saga

ENTITIES = [Saga(None).cls]


async def two_hosts(sim):
    a = await sim.start("a", entities=ENTITIES, store=STORE)
    b = await sim.start("b", entities=ENTITIES, store=STORE, seeds=[a.address])
    for node in (a, b):
        await until(lambda n=node: len(n._runtime.entities.directory.holders) == 2)
    return a, b


ONE = Limit("one", concurrency=1)


class Jobs(Saga):
    """Each entity has one step under `limit`. It runs while its key is `held`."""

    def __init__(self, loop="asyncio", *, is_saga=True, **options):
        super().__init__(self.step, loop, is_saga=is_saga, **options)
        self.limit, self.held, self.running, self.most = ONE, {"k"}, 0, 0

    async def step(self, entity, run, **options):
        return await run.step("s", self.act, entity.key, limit=self.limit, **options)

    async def act(self, key: str) -> str:
        self.calls.append(key)
        self.running += 1
        self.most = max(self.most, self.running)
        try:
            await self.sleep(0.1)
            while key in self.held:
                await self.sleep(0.5)
        finally:
            self.running -= 1
        return key

    async def line_up(self, sim, keys, *, parked=False):
        """Let `k` hold the slot, and the others wait in this order."""
        await self.start(sim)
        for key in keys:
            await trio.sleep(0.1)
            await self.call("begin", key=key)
        await trio.sleep(IDLE * 3 if parked else 0.1)
        assert self.parked_keys() == (sorted(keys) if parked else [])
        assert self.calls == ["k"]

    def parked_keys(self):
        query = "select key from ck_task where state = 'parked' order by key"
        return [key for (key,) in self.store.execute(query)]

    def line(self):
        return sorted(key for (key,) in self.store.execute("select key from ck_wait"))

    async def drain(self, within=4):
        """Let all end, by default well within a lease; return the keys of the tries."""
        self.held.clear()
        with trio.fail_after(within):
            while self.records() or self.line():
                await trio.sleep(0.1)
        return "".join(self.calls)
