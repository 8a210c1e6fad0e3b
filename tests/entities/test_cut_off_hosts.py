"""A host that alone has lost the store gives up its keys, and later takes them back."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit import Entity, call, create_client
from clusterkit.errors import MessageTooLarge
from clusterkit.events import HostsChanged
from clusterkit.metrics import Metrics
from clusterkit.testing import simulated
from clusterkit.web.health import why_not_ready
from tests.marks import few_seeds
from tests.promises import Promise
from tests.sim.rings import form, listening, until

from .carts import Cart, cart, counts, hosts, key_at

once = simulated(seeds=[0])
STORE = "app.db"
SILENT = [False, True]


def owner(node, key, kind="cart"):
    return node.owner(key, kind=kind).id


def events(caplog):
    return [r.event for r in caplog.records if r.event.startswith("keys_")]


@Promise("move-loses-nothing")
@pytest.mark.parametrize("silent", SILENT)
@once
async def test_keys_move_with_their_unsaved_changes_and_come_back(sim, caplog, silent):
    async def add(items):
        for item in items:
            await cart(web, key).call(Cart.add, item)
            await trio.sleep(0.5)

    caplog.clear()
    caplog.set_level("INFO", "clusterkit.entities")
    web, a, b = await hosts(sim, "ab", store=STORE)
    key = key_at(web, "a")
    await cart(web, key).call(Cart.buy, 0)
    sim.store(STORE).down("a", silent=silent)
    await add(range(1, 30))
    assert await cart(a, key).call(Cart.where) == "b"
    assert await cart(web, key).call(Cart.buy, 30) == [*range(31)]
    assert (a.is_ready, b.is_ready) == (False, True)
    assert why_not_ready(a) == [
        "the node has lost the store, and other hosts have its keys"
    ]
    sim.store(STORE).up()
    await add(range(31, 56))
    assert (await cart(web, key).call(Cart.where), a.is_ready) == ("a", True)
    assert await cart(web, key).call(Cart.get) == [*range(56)]
    assert counts(a).lost == counts(b).lost == 0
    assert events(caplog) == ["keys_given_up", "keys_taken_back"]


@once
async def test_an_idle_host_notices_it_and_clients_and_metrics_follow(sim):
    def given_up():
        [family] = (f for f in metrics.collect() if f.name.endswith("keys_given_up"))
        return [(s.labels["kind"], s.value) for s in family.samples]

    options = {"entities": {"cart": Cart}, "store": STORE}
    a = await sim.start("a", middleware=[metrics := Metrics()], **options)
    await sim.start("b", seeds=[a.address], **options)
    await trio.sleep(2)
    key = key_at(a, "a")
    async with create_client(
        "web", nodes=[a.address], cookie="simulated", platform=sim.platform("client")
    ) as client:
        assert (owner(client, key), given_up()) == ("a", [("cart", 0)])
        sim.store(STORE).down("a")
        await trio.sleep(21)
        assert (owner(client, key), given_up()) == ("b", [("cart", 1)])
        assert await cart(client, key).call(Cart.buy, 1) == [1]


@pytest.mark.parametrize("silent", [False, True])
@few_seeds
async def test_nothing_moves_if_nobody_reaches_the_store(sim, silent):
    """Host a notices each outage at once, and b and c are idle."""
    web, *nodes = await hosts(sim, "abc", store=STORE)
    store, key = sim.store(STORE), key_at(web, "a")
    async with listening(web, HostsChanged) as changes:
        for n, seconds in enumerate((7, 25)):
            for name in sim.rng.sample("abc", 3):
                store.down(name, silent=silent)
                await trio.sleep(sim.rng.random() * 1.5)
            await cart(web, key).cast(Cart.put, n)
            await trio.sleep(seconds + sim.rng.random() * 4)
            assert all(node.is_ready for node in nodes)
            for name in sim.rng.sample("abc", 3):
                store.up(name)
                await trio.sleep(sim.rng.random() * 1.5)
            await trio.sleep(2)
    assert (changes, await cart(web, key).call(Cart.get)) == ([], [0, 1])


class Plain(Entity):
    @call
    async def where(self):
        return self.node.name


class Alarm(Entity):
    rung: list[str]

    @call
    async def set(self):
        await self.remind("ring", after=25)

    async def handle_reminder(self, reminder):
        self.rung.append(self.node.name)


@once
async def test_it_gives_up_only_kinds_that_need_the_store_and_have_another_host(sim):
    Alarm.rung = []
    kinds = {"cart": Cart, "plain": Plain, "alarm": Alarm}
    a = await sim.start("a", entities={**kinds, "own": Cart}, store=STORE)
    b = await sim.start("b", entities=kinds, store=STORE, seeds=[a.address])
    await trio.sleep(2)
    key = key_at(b, "a")
    await b.ref(Alarm, "alarm", key=key).call(Alarm.set)
    sim.store(STORE).down("a")
    await trio.sleep(27)
    owners = {kind: owner(b, key, kind) for kind in (*kinds, "own")}
    assert owners == {"cart": "b", "alarm": "b", "plain": "a", "own": "a"}
    assert Alarm.rung == ["b"]


@once
async def test_a_connection_that_comes_and_goes_moves_the_keys_throttle(sim):
    web, a, _ = await hosts(sim, "ab", store=STORE)
    async with listening(web, HostsChanged) as changes:
        for _ in range(6):
            sim.store(STORE).down("a")
            await trio.sleep(25)
            sim.store(STORE).up()
            await trio.sleep(12)
        assert len(changes) == 3  # away, back, and away with a longer wait
        await until(lambda: a.is_ready, 10)


@once
async def test_the_last_host_takes_its_keys_back_without_the_store(sim):
    web, a, _ = await hosts(sim, "ab", store=STORE)
    sim.store(STORE).down("a")
    await until(lambda: not a.is_ready, 21)
    await cart(web).call(Cart.add, 1)
    await sim.stop("b")
    await until(lambda: a.is_ready, 1)
    sim.store(STORE).up()
    assert await cart(web).call(Cart.get) == [1]


@Promise("move-loses-nothing")
@pytest.mark.parametrize("other", ["another store", "no store"])
@once
async def test_it_gives_nothing_to_a_host_that_would_lose_changes(sim, other):
    [a] = await form(sim, "a", entities={"cart": Cart}, store=STORE)
    store = {"another store": "other.db", "no store": None}.get(other, STORE)
    b = await sim.start("b", entities={"cart": Cart}, store=store)
    await trio.sleep(1)  # only a start compares the stores
    await b.gossip.meet(a.address)
    await trio.sleep(1)
    await cart(a, key_at(a, "a")).call(Cart.add, 1)
    sim.store(STORE).down("a")
    await trio.sleep(25)
    assert a.is_ready


@once
async def test_a_full_node_state_only_delays_the_return(sim, caplog):
    kinds = {f"{n:040}": Cart for n in range(40)}
    a, _ = await form(sim, "ab", entities=kinds, store=STORE)
    sim.store(STORE).down("a")
    await until(lambda: not a.is_ready, 25)
    keys = []
    for size in (8000, 1000, 100):
        with suppress(MessageTooLarge):
            while True:
                a.state.set(key := f"k{len(keys)}", bytes(size))
                keys.append(key)
    sim.store(STORE).up()
    await trio.sleep(12)
    assert (a.is_ready, events(caplog)[-1]) == (False, "keys_not_taken_back")
    a.state.delete(keys[0])
    await until(lambda: a.is_ready, 12)
