"""Messages wait on a host that is too old for a state, until a newer host takes the key."""

import pytest
import trio

from clusterkit import DurableEntity, Entity, StatefulEntity, call, cast, feed, stream
from clusterkit.errors import NewerState, RemoteFault
from clusterkit.testing import simulated
from tests.promises import Promise

from .saves import STORE

once = simulated(seeds=[0])
releases = pytest.mark.parametrize(
    ("before", "after", "store"),
    [
        (StatefulEntity, StatefulEntity, STORE),
        (StatefulEntity, StatefulEntity, None),
        (DurableEntity, DurableEntity, STORE),
        (Entity, StatefulEntity, STORE),
        (Entity, StatefulEntity, None),
        (Entity, DurableEntity, STORE),
    ],
)


class Handlers:
    @cast
    def put(self, number):
        self.state.append(number)

    @call
    def add(self, number):
        self.state.append(number)
        return [*self.state]

    @feed
    def trail(self) -> list[int]:
        return self.state


class Dumping(Handlers, Entity):
    def __init__(self):
        self.state = []

    def dump(self):
        return self.state

    def load(self, value):
        self.state = value


def release(base, version):
    if base is Entity:
        return Dumping

    class Trail(Handlers, base[list[int]], version=version):
        pass

    return Trail


class Deploy:
    """The new host has changed a state, and has left it to the old host."""

    def __init__(self, sim, old, new, store):
        self.sim, self.classes, self.store = sim, {"old": old, "new": new}, store

    async def begin(self):
        self.web = await self.sim.start("web")
        await self.start("new")
        assert await self.web.call("trail/k", "add", 0) == [0]
        self.old = await self.start("old")
        await self.sim.stop("new")
        return self

    async def start(self, name):
        options = {"store": self.store, "seeds": [self.web.address]}
        entities = {"trail": self.classes[name]}
        node = await self.sim.start(name, entities=entities, **options)
        await self.sim.converged()
        return node

    async def finish(self):
        await self.start("new")
        await self.sim.stop("old")


async def mid_deploy(sim, before=StatefulEntity, after=StatefulEntity, store=STORE):
    return await Deploy(sim, release(before, 1), release(after, 2), store).begin()


@Promise("messages-wait-for-newer-host")
@releases
@once
async def test_casts_wait_in_their_order(sim, before, after, store):
    deploy = await mid_deploy(sim, before, after, store)
    for number in range(1, 30):
        await deploy.web.cast("trail/k", "put", number)
        await trio.sleep(1)
    await deploy.finish()
    assert await deploy.web.call("trail/k", "add", 30) == [*range(31)]


@Promise("messages-wait-for-newer-host")
@releases
@once
async def test_a_call_waits_and_runs_once(sim, before, after, store):
    deploy = await mid_deploy(sim, before, after, store)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(deploy.finish)
        await deploy.web.cast("trail/k", "put", 1)
        assert await deploy.web.call("trail/k", "add", 2, timeout=15) == [0, 1, 2]


@Promise("messages-wait-for-newer-host")
@pytest.mark.parametrize("caller", ["web", "old"])
@once
async def test_after_a_rollback_a_call_names_the_versions_at_its_timeout(sim, caller):
    deploy = await mid_deploy(sim)
    began = sim.now
    with pytest.raises(NewerState, match=r"version 2, and Trail .* has version 1"):
        await sim.nodes[caller].call("trail/k", "add", 1, timeout=3)
    assert sim.now - began == pytest.approx(3, abs=0.1)
    assert await deploy.web.call("trail/other", "add", 1) == [1]
    await deploy.finish()
    assert await deploy.web.call("trail/k", "add", 2) == [0, 2]


@once
async def test_a_stream_waits_too(sim):
    class Streaming(release(StatefulEntity, 2)):
        @stream
        async def numbers(self):
            yield self.state

    deploy = await Deploy(sim, release(StatefulEntity, 1), Streaming, STORE).begin()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(deploy.finish)
        async with deploy.web.stream("trail/k", "numbers") as items:
            assert [item async for item in items] == [[0]]


async def first_snapshot(deploy, seconds):
    trail = deploy.web.ref(deploy.classes["new"], "trail", key="k").within(seconds)
    async with trail.subscribe(Handlers.trail) as updates:
        return (await anext(updates)).value


@Promise("messages-wait-for-newer-host")
@pytest.mark.parametrize("base", [StatefulEntity, DurableEntity])
@once
async def test_a_subscription_waits_as_a_call_does(sim, base):
    deploy = await mid_deploy(sim, base, base)
    began = sim.now
    with pytest.raises(NewerState, match="version 2"):
        await first_snapshot(deploy, 3)
    assert sim.now - began == pytest.approx(3, abs=0.1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(deploy.finish)
        assert await first_snapshot(deploy, 15) == [0]


@once
async def test_a_subscription_fails_at_once_if_no_host_can_read_a_durable_state(sim):
    deploy = await mid_deploy(sim, DurableEntity, DurableEntity)
    await trio.sleep(30)
    with trio.fail_after(1), pytest.raises(NewerState, match="no host can read it"):
        await first_snapshot(deploy, 15)


@once
async def test_a_handler_that_meets_a_newer_state_elsewhere_runs_once(sim):
    runs = []

    class Asking(Entity):
        @call
        async def ask(self):
            runs.append(self.key)
            await self.node.call("trail/k", "add", 1, timeout=0.2)

    deploy = await mid_deploy(sim)
    await sim.start("c", entities={"asking": Asking}, seeds=[deploy.web.address])
    with pytest.raises(RemoteFault, match="NewerState"):
        await deploy.web.call("asking/k", "ask")
    assert runs == ["k"]


@once
async def test_waiting_casts_neither_keep_the_last_host_busy_nor_end_with_it(sim):
    deploy = await mid_deploy(sim)
    await deploy.web.cast("trail/k", "put", 1)
    await trio.sleep(30)
    [counts] = deploy.old.statistics().entities
    assert counts.crashed < 45
    await sim.stop("old")
    await deploy.start("new")
    await trio.sleep(5)  # the cast has gone back to its sender
    assert await deploy.web.call("trail/k", "add", 2) == [0, 1, 2]
