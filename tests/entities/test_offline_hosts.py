"""`leave` and `remove` refuse to strand entities beside hosts that are all offline."""

from contextlib import suppress

import pytest
import trio

from clusterkit import DurableEntity, Entity, GenServer, call, cast
from clusterkit.errors import RingError
from clusterkit.testing import simulated

once = simulated(seeds=[0])
ways = pytest.mark.parametrize("way", ["leave", "remove", "mremove"])


class Meter(Entity, kind="meter"):
    total = 0

    def dump(self) -> int:
        return self.total

    def load(self, value: int) -> None:
        self.total = value

    @cast
    def add(self) -> None:
        self.total += 1

    @call
    def read(self) -> int:
        return self.total


class Account(DurableEntity[int], kind="account"): ...


class SlowToStop(GenServer):
    async def terminate(self, reason) -> None:
        await trio.sleep(3)


async def start(sim, actors=None, **kinds):
    """Start "web" and some hosts, and take the host "a" offline."""
    web = await sim.start("web")
    for name, entities in kinds.items():
        options = {"entities": entities, "store": "db", "actors": actors or {}}
        await sim.start(name, seeds=[web.address], **options)
    await trio.sleep(3)
    sim.nodes["a"].set_online(False)
    await trio.sleep(2)
    return web


async def take_out_b(sim, way, *, force=False):
    if way == "leave":
        return await sim.nodes["b"].gossip.leave(force=force)
    remove = getattr(sim.nodes["web"].gossip, way)
    return await remove("b" if way == "remove" else ["b"], force=force)


@ways
@once
async def test_a_refusal_loses_nothing(sim, way):
    web = await start(sim, a=[Meter], b=[Meter])
    meter = web.entity(Meter, "x")
    await meter.cast(Meter.add)
    with pytest.raises(RingError, match=r"hosts of meter are offline.* or use force"):
        await take_out_b(sim, way)
    await meter.cast(Meter.add)
    assert await meter.call(Meter.read) == 2

    sim.nodes["a"].set_online(True)
    await trio.sleep(1)
    assert await take_out_b(sim, way)
    assert await meter.call(Meter.read) == 2


@ways
@once
async def test_force_goes_ahead(sim, way):
    web = await start(sim, a=[Meter], b=[Meter])
    assert await take_out_b(sim, way, force=True)
    await trio.sleep(1)
    assert "b" not in web.ring.weights()


@ways
@once
async def test_each_kind_counts_by_itself(sim, way):
    await start(sim, a=[Meter, Account], b=[Meter, Account], c=[Meter])
    with pytest.raises(RingError, match="hosts of account are"):
        await take_out_b(sim, way)


@ways
@once
async def test_the_only_host_of_a_kind_may_go(sim, way):
    await start(sim, a=[Account], b=[Meter])
    assert await take_out_b(sim, way)


@ways
@once
async def test_a_host_that_goes_offline_during_the_handover_counts(sim, way):
    web = await start(sim, a=[Meter], b=[Meter], c=[Meter])
    sim.network.everywhere(delay=0.01)
    await web.entity(Meter, "x").call(Meter.read)
    sim.nodes["c"].set_online(False)
    with pytest.raises(RingError):
        await take_out_b(sim, way)
    assert "b" in web.ring.weights()


@ways
@pytest.mark.parametrize("fate", ["ending", "dead"])
@once
async def test_an_ending_or_dead_host_is_no_successor(sim, way, fate):
    await start(sim, {"slow": SlowToStop}, a=[Meter], b=[Meter], c=[Meter])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sim.stop if fate == "ending" else sim.crash, "c")
        await trio.sleep(0.5 if fate == "ending" else 30)
        with pytest.raises(RingError):
            await take_out_b(sim, way)


@once
async def test_two_hosts_do_not_count_on_each_other(sim):
    web = await start(sim, a=[Meter], b=[Meter], c=[Meter])
    with pytest.raises(RingError):
        await web.gossip.mremove("bc")
    sim.network.everywhere(delay=0.01)

    async def leave(name):
        with suppress(RingError):
            await sim.nodes[name].gossip.leave()

    async with trio.open_nursery() as nursery:
        for name in "bc":
            nursery.start_soon(leave, name)
    await trio.sleep(1)
    assert web.ring.weights().keys() & {"b", "c"}


@ways
@once
async def test_a_dead_offline_host_holds_nobody(sim, way):
    await start(sim, a=[Meter], b=[Meter])
    await sim.crash("a")
    await trio.sleep(30)
    assert await take_out_b(sim, way)


@pytest.mark.parametrize("fate", ["ending", "dead"])
@once
async def test_an_ending_or_dead_host_may_be_removed(sim, fate):
    web = await start(sim, {"slow": SlowToStop}, a=[Meter], b=[Meter])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sim.stop if fate == "ending" else sim.crash, "b")
        await trio.sleep(0.5 if fate == "ending" else 30)
        await web.gossip.remove("b")
    assert "b" not in web.ring.weights()


@once
async def test_a_shutdown_leaves_in_any_case(sim):
    web = await start(sim, a=[Meter], b=[Meter])
    await sim.stop("b")
    await trio.sleep(1)
    assert sorted(web.ring.weights()) == ["a", "web"]
