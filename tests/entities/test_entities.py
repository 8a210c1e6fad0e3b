"""Entities: their keys, their start by the first message, and their end."""

from __future__ import annotations

import enum
from contextvars import ContextVar
from functools import partial
from math import inf

import pytest
import trio

from clusterkit import Config, Entity, GenServer, call, cast, create_client
from clusterkit.entities.handover.protocol import Transfer
from clusterkit.errors import (
    ActorDown,
    BadArguments,
    CallingSelf,
    ConfigError,
    MailboxFull,
    NodeDown,
    NoSuchActor,
    Rejected,
    RemoteFault,
    RingError,
)
from clusterkit.testing import simulated
from clusterkit.testing.recording import MomentKind
from tests.promises import Promise
from tests.sim.rings import Collector, until

from .carts import Cart, Streaming, cart, counts, each, hosts, key_at

once = simulated(seeds=[0])


class Brief(Cart):
    idle = 8


@Promise("one-entity-per-key")
@once
async def test_all_nodes_reach_one_entity_at_the_owner_of_its_key(sim):
    nodes = web, a, _ = await hosts(sim, "ab")
    for key in ("alice@example.com", "a/b/c", "x@b@b:7022", " Ä 鍵 🙂 ", "*", "ä" * 64):
        for node in nodes:
            await cart(node, key).call(Cart.add, node.name)
        assert await a.call(f"cart/{key}", "get") == ["web", "a", "b"]
        where = await web.proxy(Cart, "cart", key=key).where()
        assert where == next(n.id for n in web.owners(key, 3) if n.id != "web")
        assert where == web.owner(key, kind="cart").id
        assert await cart(web, key).call(Cart.me) == (key, cart(web, key))
        assert str(cart(web, key)) == f"cart/{key}"
    assert [actor.name for actor in a.statistics().actors] == ["command"]
    assert web.statistics().entities == ()
    assert web.state.keys("web") == ()


@once
async def test_wrong_keys_and_references_are_refused_with_the_reason(sim):
    a = await sim.start("a", entities={"cart": Cart})
    for key, reason in [
        ("", "empty"),
        ("x" * 1_000_000, "more than 128 bytes"),
        ("ä" * 65, "more than 128 bytes"),
        ("a\n", r"character '\\n'"),
        ("a\0", "character"),
        ("\ud800", "character"),
        (4.2, "a str, an int or a UUID"),
    ]:
        with pytest.raises(ConfigError, match=reason) as raised:
            cart(a, key)
        assert len(str(raised.value)) < 200
    assert (
        cart(a, enum.Enum("Plan", {"FREE": "free"}, type=str).FREE).name == "cart/free"
    )
    with pytest.raises(ConfigError, match="key=…"):
        a.ref(Cart, "cart")
    with pytest.raises(ConfigError, match="no fixed node"):
        a.ref(Cart, "cart", key="k", at="a")
    with pytest.raises(ConfigError, match="has no keys"):
        a.ref(Collector, "cart", key="k")
    with pytest.raises(ConfigError, match="entities=…"):
        await a.start("cart", Cart)
    await cart(a).call(Cart.get)
    with pytest.raises(ConfigError, match="is an entity"):
        await a.stop("cart/k")
    await a.start("watcher", watcher := GenServer())
    with pytest.raises(ConfigError, match="cannot be monitored"):
        watcher.monitor(cart(a))


@once
async def test_classes_that_cannot_work_are_refused_at_the_start(sim):
    keyed = type("Keyed", (Entity,), {"__init__": lambda self, key: None})
    for entities, reason in [
        ([Cart], "map kinds to classes"),
        ({"a/b": Cart}, "kind 'a/b'"),
        ({"cart": Cart()}, "subclass of"),
        ({"cart": Collector}, "subclass of"),
        ({"cart": type("Half", (Entity,), {"dump": Cart.dump})}, "both dump and load"),
        ({"cart": keyed}, "self.key in init"),
    ]:
        with pytest.raises(ConfigError, match=reason):
            await sim.start("a", entities=entities)
    for body, reason in [
        ({"idle": 0}, "seconds above 0"),
        ({"idle": "5m"}, "seconds above 0"),
        ({"dump": Cart.terminate}, "plain def"),
        ({"save": Cart.get}, "used by Entity"),
    ]:
        with pytest.raises(ConfigError, match=reason):
            type("Wrong", (Entity,), body)


@once
async def test_a_call_waits_for_a_host_and_then_names_the_kinds_there_are(sim):
    web, _ = await hosts(sim, "a")
    with pytest.raises(RingError, match="hosts for cart"):
        web.owner("k", kind="card")
    for send in (web.call, web.cast):
        with pytest.raises(
            NodeDown, match="'card'; there are hosts for cart"
        ) as raised:
            await send("card/k", "put", 1)
        assert raised.value.outcome == "not sent"
    async with trio.open_nursery() as nursery:
        late = partial(sim.start, "b", seeds=[web.address], entities={"card": Cart})
        nursery.start_soon(late)
        assert await web.call("card/k", "where") == "b"


@once
async def test_a_crash_costs_one_call_and_the_next_run_gets_those_that_wait(sim):
    web, a = await hosts(sim, "a")
    await cart(web).call(Cart.add, "old")

    async def crash(_):
        with pytest.raises(RemoteFault, match="cart/k crash: ValueError"):
            await cart(web).call(Cart.crash)

    await each(range(20), crash)  # more than any intensity
    assert await cart(web).call(Cart.add, "new") == ["new"]
    assert counts(a).crashed == 20


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ({"init": lambda self: 1 / 0}, RemoteFault),
        ({"__init__": lambda self: 1 / 0}, RemoteFault),
        ({"init": Cart.exit}, ActorDown),
    ],
)
@once
async def test_a_failed_start_fails_all_that_wait(sim, body, error):
    web, a = await hosts(sim, "a", type("Broken", (Cart,), body))

    async def ask(_):
        with pytest.raises(error):
            await cart(web).call(Cart.get)

    await each(range(5), ask)
    assert counts(a).active == 0


def failing(times, own_casts=0):
    """Return a class whose first starts fail, and the times of its starts."""
    starts = []

    class Failing(Cart):
        mailbox = 100

        async def init(self):
            starts.append(trio.current_time())
            await trio.sleep(0.01)
            for _ in range(own_casts):
                await self.ref.cast(Cart.put, -1)
            assert len(starts) > times

    return Failing, starts


@Promise("casts-survive-crash")
@pytest.mark.parametrize("times", [1, 12])
@once
async def test_a_failed_start_costs_one_cast(sim, times):
    cls, starts = failing(times)
    web, a = await hosts(sim, "a", cls)
    for n in range(20):
        await cart(web).cast(Cart.put, n)
    await until(lambda: counts(a).started)
    assert await cart(web).call(Cart.get) == list(range(times, 20))
    assert a._runtime.drop_counts.dropped["actor_ended"] == times
    assert (starts[-1] - starts[0] > 2) == (times == 12)


@pytest.mark.parametrize(("casts", "own_casts"), [(1, 1), (1, 2), (300, 0)])
@once
async def test_starts_that_always_fail_end_and_block_no_sender(sim, casts, own_casts):
    cls, starts = failing(inf, own_casts)
    web, a = await hosts(sim, "a", cls)
    with trio.fail_after(5):
        for n in range(casts):
            await cart(web).cast(Cart.put, n)
    dropped = a._runtime.drop_counts.dropped
    await until(lambda: starts and not counts(a).active)
    assert dropped["actor_ended"] == casts + own_casts * len(starts)
    assert len(starts) < 50


@once
async def test_an_idle_entity_ends_unless_it_is_used_or_awaited(sim):
    class Ticking(Brief):
        def init(self):
            self.handle_info(None)

        def handle_info(self, message):
            self.send_after(0.3, None)

    ends = []
    a = await sim.start("a", entities={"cart": partial(Ticking, ends)})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cart(a, "awaited").within(60).call, Cart.never)
        await cart(a, "idle").call(Cart.add, 1)
        for wanted in ([], [("idle", "idle")], [("idle", "idle")]):
            await cart(a, "used").call(Cart.get)
            await trio.sleep(7.9)
            assert ends == wanted
        nursery.cancel_scope.cancel()
    await until(lambda: counts(a).active == 0, 11)
    assert await cart(a, "idle").call(Cart.get) == []


@pytest.mark.parametrize(("store", "left"), [(None, 1), ("app.db", 0)])
@once
async def test_by_default_idleness_loses_no_value(sim, store, left):
    a = await sim.start("a", entities={"cart": Cart}, store=store)
    await cart(a).call(Cart.add, 1)
    await trio.sleep(380)
    assert counts(a).active == left
    assert await cart(a).call(Cart.get) == [1]


@once
async def test_a_full_host_ends_the_longest_idle_entity(sim):
    ends = []
    web, a = await hosts(sim, "a", partial(Brief, ends), config=Config(max_entities=3))
    for key in "xyzxw":
        await cart(web, key).call(Cart.get)
        await trio.sleep(1.1)
    assert ends == [("y", "idle")]
    assert counts(a).active == 3


@once
async def test_a_full_host_refuses_new_keys_rather_than_lose_values(sim):
    web, a = await hosts(sim, "a", config=Config(max_entities=1))
    await cart(web).call(Cart.add, 1)
    for node in (web, a):
        with pytest.raises(MailboxFull, match="max_entities"):
            await cart(node, "new").call(Cart.get)
    await cart(web, "new").cast(Cart.put, 1)
    assert await cart(web).call(Cart.get) == [1]
    assert (counts(a).active, counts(a).mailbox) == (1, 1)


@Promise("cast-is-handled")
@once
async def test_casts_to_a_long_key_keep_their_order_under_backpressure(sim):
    web, _ = await hosts(sim, "a", type("Small", (Cart,), {"mailbox": 20}))
    ref = cart(web, "k" * 128)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ref.call, Cart.add, -1, 2)
        for n in range(100):
            await trio.sleep(0.005)
            await ref.cast(Cart.put, n)
    assert await ref.call(Cart.get) == list(range(-1, 100))


@once
async def test_an_entity_is_an_actor_like_others(sim):
    request = ContextVar("request", default=None)

    class Typed(Streaming):
        @call
        async def number(self, n: int):
            with pytest.raises(CallingSelf):
                await self.ref.call(Cart.get)
            return request.get()

    web, a = await hosts(sim, "a", Typed, config=Config(check_arguments=True))
    request.set("of the first caller")
    assert await cart(a).call(Typed.number, 1) is None
    with pytest.raises(BadArguments):
        await cart(web).call(Typed.number, "one")
    for node in (web, a):
        cart(node, node.name).cast_nowait(Cart.put, 1)
        async with cart(node, node.name).stream(Typed.watch) as items:
            assert await anext(aiter(items)) == [1]


@Promise("move-loses-nothing")
@once
async def test_a_client_follows_the_owner(sim):
    web, *_ = await hosts(sim, "ab")
    key = key_at(web, "b")
    async with create_client(
        "app", nodes=[web.address], cookie="simulated", platform=sim.platform("app")
    ) as client:
        assert client.owner(key, kind="cart").id == "b"
        await cart(client, key).cast(Cart.put, 1)
        await sim.stop("b")
        assert await cart(client, key).call(Cart.add, 2) == [1, 2]
        with pytest.raises(Rejected, match="only other hosts"):
            await client.call("_entities@a", "take", [f"cart/{key}"])


@once
async def test_invalid_messages_of_a_member_harm_no_host(sim):
    web, a = await hosts(sim, "a")
    await cart(web).call(Cart.add, 1)
    junk = [None, 5, "cart/", ["cart/k"], ["cart/k", [], []]]
    junk += [[*Transfer("cart/k", [1], [])], [*Transfer("x/k", [], [])]]
    assert await web.call("_entities@a", "take", junk) == [{}] * len(junk)
    assert set(await web.call("_entities@a", "give", junk, 1)) == {"wait"}
    await web.call(
        "_entities@a", "give", [[*Transfer("cart/k", [], [b"\xc1", b"\x91\x01"])]], 2
    )
    with pytest.raises(Rejected):
        await web.call("_entities@a", "take", "cart/k")
    with pytest.raises(NoSuchActor):
        await web._runtime.call("a", "cart/" + "k" * 129, "get", (), {}, None)
    assert await cart(web).call(Cart.get) == [1]
    assert a.statistics().undecodable == 2


@once
async def test_an_init_that_holds_up_the_start_cannot_wait_for_an_entity(sim):
    class Early(GenServer):
        async def init(self):
            await cart(self.node).call(Cart.get)

    with pytest.raises(ConfigError, match="before the node has started"):
        await sim.start("a", entities={"cart": Cart}, actors={"early": Early})


@once
async def test_a_client_without_a_node_says_why_it_has_none(sim):
    async with create_client(
        "app", nodes=["a@a:7022"], cookie="simulated", platform=sim.platform("app")
    ) as client:
        why = "none of the nodes a@a:7022 is connected"
        with pytest.raises(NodeDown, match=why):
            await cart(client).call(Cart.get)
        with pytest.raises(NodeDown, match=why):
            await cart(client).cast(Cart.put, 1)
        with pytest.raises(RingError, match=why):
            client.owner("k", kind="cart")


class CrashesItself(Cart):
    async def init(self):
        if counts(self.node).started < 500:
            await self.ref.cast(CrashesItself.warm_up)
            await self.ref.cast(Cart.put, 1)  # is left, and starts it again

    @cast
    async def warm_up(self):
        raise ValueError("broken")


@pytest.mark.trio_only("AioNode.statistics is awaited")
@once
async def test_an_entity_that_crashes_on_a_cast_of_its_init_does_not_spin(sim):
    web, a = await hosts(sim, "a", CrashesItself)
    for _ in range(2):
        await cart(web).within(0.1).call(Cart.get)
        await trio.sleep(5.5)
    assert 10 < counts(a).started < 50


@once
async def test_a_forgotten_key_is_named(sim):
    a = await sim.start("a", entities={"cart": Cart})
    with pytest.raises(NoSuchActor, match=r"write cart/<key>"):
        await a.call("cart", "get")


@once
async def test_the_diagram_of_a_failed_test_has_messages_to_entities(sim):
    web, _ = await hosts(sim, "a")
    await cart(web).cast(Cart.put, 1)
    await web.call("cart/k", "get")
    sent = [m for m in sim.recording.moments if m.kind is MomentKind.SEND]
    assert [(m.to, m.arrived) for m in sent] == [("a", True)] * 2
