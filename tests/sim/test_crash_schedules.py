"""`sim.crash` raises nothing, whatever the node does at that moment.

Each node runs an actor that uses random features without a pause. A crash comes at a random
time and after a random number of trio's passes, also during a shutdown or a pause.
"""

import asyncio  # noqa: TID251 - actors of both kinds
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass

import trio

from clusterkit import (
    DurableEntity,
    Entity,
    GenServer,
    Supervisor,
    aio,
    call,
    cast,
    feed,
    stream,
    task,
)
from clusterkit.errors import ClusterError
from clusterkit.testing import simulate
from tests.promises import Promise

NAMES = "abc"
CRASHES = 4


async def nap(*_) -> None:
    await trio.sleep(0.02)


@dataclass
class Total:
    n: int = 0


class Account(DurableEntity[Total], kind="account"):
    @feed
    def totals(self) -> int:
        return self.state.n

    @call
    async def add(self):
        self.state.n += 1
        self.totals.publish(self.state.n)
        await self.remind("later", after=0.05)

    async def handle_reminder(self, *_):
        await self.work.start()

    @task(durable=True)
    async def work(self, run):
        await run.step("nap", nap)


class Cart(Entity, kind="cart"):
    def init(self):
        self.node.channels.join(f"cart-{self.key}", self.hear)

    @cast
    def hear(self, _):
        pass

    @call(concurrent=True)
    async def add(self):
        await nap()


class OnAsyncio(aio.GenServer):
    async def init(self):
        self.stack = AsyncExitStack()
        group = await self.stack.enter_async_context(asyncio.TaskGroup())
        self.sleeper = group.create_task(asyncio.Event().wait())
        await self.node.channels.join("asyncio", self.hear)

    @cast
    async def hear(self, _):
        await self.node.state.set("heard", 1)

    @call(concurrent=True)
    async def add(self):
        async with self.node.lock("asyncio", ttl=3):
            await self.node.channels.send("asyncio", 1)

    async def terminate(self, reason):
        self.sleeper.cancel()
        await self.stack.aclose()


class Listener(GenServer):
    def init(self):
        self.node.channels.join(self.name, self.hear)

    @cast(concurrent=True)
    async def hear(self, _):
        await nap()

    @cast(concurrent=True)
    async def slow(self):
        await nap()

    @stream
    async def count(self, out):
        for n in range(3):
            await out.send(n)
            await nap()

    def terminate(self, reason):
        self.node.state.set("ended", reason)
        self.node.services.withdraw("mail")


class User(Supervisor):
    def __init__(self, rng):
        self.rng = rng

    async def init(self):
        await self.work.start()

    def handle_info(self, message):
        pass

    @task(grace=0)
    async def work(self, run):
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(self.use)

    async def use(self):
        while True:
            with suppress(ClusterError):
                await self.rng.choice(FEATURES)(self, self.node, self.rng.choice(NAMES))
            await trio.sleep(self.rng.uniform(0, 0.1))


async def calls(user, node, peer):
    await node.cast(f"listener@{peer}", "slow")
    await node.call(f"asyncio@{peer}", "add")


async def streams(user, node, peer):
    async with node.ref(Listener, "listener", at=peer).stream(
        Listener.count
    ) as numbers:
        await numbers.collect()


async def children(user, node, peer):
    await node.stop((await node.start(None, Listener)).name)


async def entities(user, node, peer):
    await node.entity(Cart, peer).call(Cart.add)
    await node.entity(Account, peer).call(Account.add)
    await node.entity(Account, peer).post(Account.add)


async def feeds(user, node, peer):
    with trio.move_on_after(0.2):
        async with node.entity(Account, peer).subscribe(Account.totals) as totals:
            async for _ in totals:
                pass


async def gossip(user, node, peer):
    node.state.set("peer", peer)
    node.services.advertise("mail", peer)
    node.masters.stand()
    await node.channels.send("listener", peer, keep=True)


async def locks(user, node, peer):
    async with node.lock(peer, ttl=3):
        await node.store.table("t").set(peer, 1)


async def jobs(user, node, peer):
    job = node.once(peer, nap, every=1, ttl=3)
    try:
        await trio.sleep(0.5)
    finally:
        job.cancel()


async def watches(user, node, peer):
    user.monitor(f"listener@{peer}")
    with trio.move_on_after(0.2):
        async with node.events() as events:
            async for _ in events:
                pass


async def last_words(user, node, peer):
    """Use the node while it is being cancelled."""
    try:
        await trio.sleep(0.5)
    finally:
        user.send_after(0, "bye")
        node.services.advertise("bye", peer)
        node.state.set("bye", peer)
        node.masters.retire()
        node.ref(Listener, "listener", at=peer).cast_nowait(Listener.slow)


FEATURES = [
    *(calls, streams, children, entities, feeds),
    *(gossip, locks, jobs, watches, last_words),
]


@Promise("simulator-repeats-seed")
def test_a_crash_at_any_moment_raises_nothing(sim_seed):
    async def main(sim):
        rng, seeds = sim.generator("crashes"), []
        actors = {"listener": Listener, "asyncio": OnAsyncio, "user": lambda: User(rng)}
        for name in NAMES:
            options = {"entities": [Account, Cart], "store": "app.db", "seeds": seeds}
            seeds = [(await sim.start(name, actors=actors, **options)).address]
        for _ in range(CRASHES):
            name = rng.choice(NAMES)
            await trio.sleep(rng.expovariate(rng.choice([2, 50])))
            async with trio.open_nursery() as nursery:
                if rng.random() < 0.4:
                    nursery.start_soon(sim.stop, name)
                    await trio.sleep(rng.expovariate(rng.choice([5, 500])))
                elif rng.random() < 0.3:
                    sim.pause(name)
                    await trio.sleep(rng.expovariate(1))
                for _ in range(rng.randrange(1, 8)):
                    await trio.lowlevel.checkpoint()
                if name in sim.nodes:
                    await sim.crash(name, silent=rng.random() < 0.5)
            await sim.restart(name)

    with Promise("simulator-repeats-seed"):
        simulate(main, seed=sim_seed)
