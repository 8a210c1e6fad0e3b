"""A node has one offer for each service, which its actors may share but not replace."""

from __future__ import annotations

import logging
from functools import partial

import pytest
import trio

from clusterkit import Entity, GenServer, Worker, aio, call, cast
from clusterkit.errors import ConfigError, RemoteFault
from clusterkit.testing import simulated
from tests.entities.carts import counts, hosts, key_at
from tests.promises import Promise
from tests.waiting import until

once = simulated(seeds=[0])


async def done(result):
    return await result if hasattr(result, "__await__") else result


class Provider(GenServer):
    def __init__(self, infos, verb="advertise"):
        self.infos, self.verb = infos, verb

    async def init(self):
        await self.offer()

    @call
    async def offer(self):
        await done(getattr(self.node.services, self.verb)("db", self.infos.pop(0)))

    @cast
    def crash(self):
        raise ValueError("no")


class AioProvider(Provider, aio.GenServer):
    pass


both = pytest.mark.parametrize("kind", [Provider, AioProvider])


def infos(node):
    return [service.info for service in node.services.all("db")]


@Promise("service-offer-not-replaced")
@both
@once
async def test_a_second_init_with_another_info_is_refused(sim, kind):
    node = await sim.start("a")
    await node.start("first", kind, [1])
    with pytest.raises(ConfigError, match=r"'first' offers the service.*update"):
        await node.start("second", kind, [2])
    assert infos(node) == [1]


@once
async def test_an_offer_counts_while_its_hooks_are_pending(sim):
    async def connect(_):
        await trio.sleep_forever()

    node = await sim.start("a")
    node.services.setup("db", connect)
    await node.start("first", Provider, [1])
    with pytest.raises(ConfigError, match="offers the service"):
        await node.start("second", Provider, [2])


@once
async def test_a_second_entity_is_refused(sim, own_names):
    class Shard(Entity, kind="shard"):
        async def init(self):
            self.node.services.advertise("db", self.key)

        @call
        def touch(self): ...

    node = await sim.start("a", entities=[Shard])
    await node.entity(Shard, "x").call(Shard.touch)
    with pytest.raises(RemoteFault, match="offers the service"):
        await node.entity(Shard, "y").call(Shard.touch)
    assert infos(node) == ["x"]


@both
@once
async def test_actors_share_an_offer_with_an_equal_info(sim, kind):
    node = await sim.start("a")
    await node.start("first", kind, [{"host": "x", "port": 1}])
    await node.start("second", kind, [{"port": 1, "host": "x"}])
    assert infos(node) == [{"host": "x", "port": 1}]


@both
@once
async def test_a_restart_a_handler_and_a_successor_may_change_the_info(sim, kind):
    node = await sim.start("a")
    first = await node.start("first", kind, [1, 2, 5])
    await first.cast(Provider.crash)
    await until(lambda: infos(node) == [2])
    await node.start("second", kind, [3], "update")
    assert infos(node) == [3]
    third = await node.start("third", kind, [3, 6])
    await first.call(Provider.offer)
    await third.call(Provider.offer)
    assert infos(node) == [6]
    await node.stop("third")
    await node.start("fourth", kind, [7])
    assert infos(node) == [7]


@both
@once
async def test_actors_that_share_an_offer_restart_after_an_update(sim, kind):
    node = await sim.start("a")
    first = await node.start("first", kind, ["idle", "idle"])
    await node.start("second", kind, ["idle"])
    node.services.update("db", "busy")
    await first.cast(Provider.crash)
    await until(lambda: infos(node) == ["idle"])
    node.services.update("db", "busy")
    await node.start("third", kind, ["idle"])
    assert infos(node) == ["idle"]


@both
@once
async def test_a_provider_restarts_after_another_has_changed_its_info(sim, kind):
    class Monitor(kind):
        async def init(self): ...

    node = await sim.start("a")
    first = await node.start("first", kind, [1, 3])
    monitor = await node.start("monitor", Monitor, [2])
    await monitor.call(Provider.offer)
    await first.cast(Provider.crash)
    await until(lambda: infos(node) == [3])
    with pytest.raises(ConfigError, match="'first' offers the service"):
        await node.start("second", kind, [4])


class Gateway(Entity):
    idle = 10

    async def init(self):
        await done(self.node.services.advertise("db", self.node.name))

    @call
    def touch(self): ...

    @call
    def close(self):
        self.exit()

    @cast
    def crash(self):
        raise ValueError("no")


class AioGateway(Gateway, aio.Entity):
    pass


@Promise("service-offer-follows-entity")
@pytest.mark.parametrize("cls", [Gateway, AioGateway])
@pytest.mark.parametrize("state", ["running", "idle", "crashed"])
@once
async def test_the_offer_of_an_entity_moves_with_it(sim, cls, state):
    web, a, _ = await hosts(sim, "ab", cls)
    gateway = web.ref(cls, "cart", key=key_at(web, "a"))
    await gateway.call(cls.touch)
    if state == "crashed":
        await gateway.cast(cls.crash)
    await trio.sleep(2 * cls.idle if state == "idle" else 1)
    assert counts(a).active == (state == "running")
    assert infos(web) == ["a"]
    a.set_online(False)
    await until(lambda: infos(web) == ["b"])


@Promise("service-offer-follows-entity")
@once
async def test_an_offer_outlasts_a_restart_and_ends_with_its_last_entity(sim, caplog):
    caplog.set_level(logging.INFO)
    node = await sim.start("a", entities={"cart": Gateway})
    first, second = (node.ref(Gateway, "cart", key=key) for key in "xy")
    await first.call(Gateway.touch)
    await second.call(Gateway.close)
    await first.cast(Gateway.crash)
    await first.call(Gateway.touch)
    await trio.sleep(1)
    assert "service_up" in caplog.text
    assert "service_down" not in caplog.text
    await first.call(Gateway.close)
    await until(lambda: infos(node) == [])


@Promise("service-offer-follows-entity")
@pytest.mark.parametrize("order", [1, -1])
@once
async def test_an_offer_stays_if_a_named_actor_has_made_it_too(sim, order):
    node = await sim.start("a", entities={"cart": Gateway})
    gateway = node.ref(Gateway, "cart", key="x")
    named = partial(node.start, "first", Provider, ["a"])
    for offer in (named, partial(gateway.call, Gateway.touch))[::order]:
        await offer()
    await node.stop("first")
    await gateway.call(Gateway.close)
    await trio.sleep(1)
    assert infos(node) == ["a"]


@once
async def test_the_offer_of_a_worker_stays_when_its_pool_leaves(sim):
    class Offering(Worker):
        async def init(self):
            self.node.services.advertise("db", self.node.name)

    web, a, _ = await hosts(sim, "ab", Offering)
    a.set_online(False)
    await trio.sleep(5)
    assert infos(web) == ["a", "b"]
