"""A client finds hosts again, whatever has happened to them and whatever it did."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Config
from clusterkit.errors import NodeDown, NodeUnknown
from clusterkit.events import MemberBack, MemberDown, Undelivered
from clusterkit.testing.sim import simulate
from tests.entities.carts import Cart, cart, key_at
from tests.promises import Promise
from tests.sim.rings import at, form, listening, until

from .counters import Counter, client_of


async def hosts(
    sim,
    names="abc",
    *,
    disk=True,
):
    """Start hosts that have the first one as their seed."""
    options = {"actors": {"counter": Counter}, "entities": {"cart": Cart}, "disk": disk}
    first = await sim.start(names[0], **options)
    rest = [await sim.start(n, seeds=[first.address], **options) for n in names[1:]]
    await sim.converged()
    await trio.sleep(1.0)
    return first, *rest


async def end(sim, name, how):
    if how == "stop":
        await sim.stop(name)
    else:
        await sim.crash(name, silent=how == "power")


@Promise("client-reconnects")
@pytest.mark.parametrize("address", [None, "elsewhere"])
@pytest.mark.parametrize("how", ["stop", "kill", "power"])
def test_an_idle_client_reaches_a_host_that_was_away(sim_seed, how, address):
    async def main(sim):
        a, _ = await hosts(sim, "ac")
        async with client_of(sim, "a") as client:
            ref = cart(client, key_at(a, "c"))
            assert await ref.call(Cart.where) == "c"
            await end(sim, "c", how)
            await until(lambda: client.owner("any", kind="cart") == a.info)
            await trio.sleep(6)
            await sim.start("d", seeds=[a.address])  # the members change once more
            await until(lambda: "d" in client.ring)
            await sim.restart("c", address=address)
            await trio.sleep(2)
            assert await ref.call(Cart.where) == "c"
            assert await client.call("counter@c", "where") == "c"

    simulate(main, seed=sim_seed)


def test_a_link_with_queued_casts_does_not_wait_for_its_next_dial(sim_seed):
    async def main(sim):
        await hosts(sim, "ac")
        config = Config(backoff_patience=1.0, backoff_long_cap=600.0)
        async with (
            client_of(sim, "a", config=config) as client,
            listening(client, MemberBack) as back,
        ):
            await sim.crash("c")
            await client.cast("counter@c", "add_later", 1)
            await trio.sleep(20)
            await sim.restart("c")
            await until(lambda: back)
            assert await client.call("counter@c", "add", 1) == 2

    simulate(main, seed=sim_seed)


@Promise("client-reconnects")
@pytest.mark.parametrize("how", ["stop", "kill"])
def test_a_member_stands_in_for_the_only_given_node(sim_seed, how):
    async def main(sim):
        a, *_ = await hosts(sim)
        key = key_at(a, "a")
        async with client_of(sim, "a") as client:
            await end(sim, "a", how)
            await trio.sleep(6)
            assert await client.call(f"cart/{key}", "where") in "bc"
            with pytest.raises(NodeDown):  # the connected node is always a given one
                await client.call("counter", "where")
            await sim.restart("a", address="elsewhere")
            await until(lambda: client.connected_to == "a")
            assert await client.call("counter", "where") == "a"

    simulate(main, seed=sim_seed)


@Promise("client-reconnects")
@pytest.mark.parametrize(
    ("back", "target"), [("ab", "counter"), ("ab", "counter@b"), ("b", "counter@b")]
)
def test_the_first_call_after_a_long_outage_of_all_hosts_dials(sim_seed, back, target):
    async def main(sim):
        await hosts(sim, "ab")
        config = Config(backoff_patience=1.0, backoff_long_cap=600.0)
        async with (
            client_of(sim, "a", config=config) as client,
            listening(client, MemberDown) as down,
        ):
            await sim.crash("b")
            await until(lambda: down)
            await sim.crash("a")
            await trio.sleep(25)
            for name in back:
                await sim.restart(name)
            await trio.sleep(1)
            assert await client.call(target, "add", 1) == 1

    simulate(main, seed=sim_seed)


@Promise("client-reconnects")
def test_a_given_node_is_dialled_where_it_has_moved_last(sim_seed):
    async def main(sim):
        await hosts(sim, "ab")
        async with client_of(sim, "ab") as client:
            name = "a" if client.connected_to == "b" else "b"
            await sim.restart(name, address="first")
            await until(lambda: client.ring.get(name).host == "first")
            assert await client.call(f"counter@{name}", "where") == name
            await sim.restart(name, address="second")
            await until(lambda: client.ring.get(name).host == "second")
            assert await client.call(f"counter@{name}", "where", timeout=0.4) == name

    simulate(main, seed=sim_seed)


def test_the_hosts_of_a_node_that_is_alone_stay_current(sim_seed):
    async def main(sim):
        nodes = {node.name: node for node in await hosts(sim, "ab", disk=False)}
        async with client_of(sim, "ab") as client:
            last = nodes.pop(client.connected_to)
            await sim.stop(*nodes)
            await until(lambda: client.ring == last.ring)
            await last.gossip.update(last.info, 7)
            await until(lambda: client.ring.weight(last.name) == 7, 1)

    simulate(main, seed=sim_seed)


def test_the_link_to_a_node_that_has_left_is_forgotten(sim_seed):
    async def main(sim):
        a, b = await hosts(sim, "ab", disk=False)
        async with client_of(sim, "a") as client:
            await client.call("counter@b", "where")
            await b.gossip.leave()
            await until(lambda: "b" not in client.ring)
            await sim.stop("b")
            await sim.start("c", seeds=[a.address])
            await until(lambda: "c" in client.ring)
            with pytest.raises(NodeUnknown):
                await client.call("counter@b", "where")

    simulate(main, seed=sim_seed)


def test_no_call_to_the_connected_node_fails_when_it_shuts_down(sim_seed):
    async def main(sim):
        await form(sim, "ab", actors={"counter": Counter})
        for name in "ab":
            sim.network.delay("web", name, 0.05)

        async def work(client):
            while True:
                await client.call("counter", "add", 1)

        async with client_of(sim, "ab") as client, trio.open_nursery() as nursery:
            for _ in range(10):
                nursery.start_soon(work, client)
                await trio.sleep(0.01)
            former = client.connected_to
            await sim.stop(former)
            await until(lambda: client.connected_to not in (None, former))
            nursery.cancel_scope.cancel()

    simulate(main, seed=sim_seed)


def test_a_call_that_crosses_the_bye_of_a_node_was_not_sent(sim_seed):
    async def main(sim):
        await form(sim, "ab", actors={"counter": Counter})
        sim.network.delay("web", "b", 0.1)
        async with client_of(sim, "a") as client:
            await client.call("counter@b", "add", 1)
            await trio.sleep(0.5)
            await sim.stop("b")
            assert client.kernel.is_connected("b")
            with pytest.raises(NodeDown) as caught:
                await client.call("counter@b", "add", 1)
            assert caught.value.outcome == "not sent"

    simulate(main, seed=sim_seed)


def test_a_node_reaches_a_member_that_was_dead_and_is_no_neighbour(sim_seed):
    async def main(sim):
        names = [f"n{n}" for n in range(12)]
        options = {"actors": {"counter": Counter}, "disk": True}
        first, *_ = await form(sim, names, config=Config(full_mesh=2), **options)
        await trio.sleep(5)
        far = next(n for n in names[1:] if not first.kernel.link_to(n).in_use)
        await sim.crash(far)
        await until(lambda: first.members.state(far) == "dead", 30)
        assert first.kernel.peers[far].down
        await sim.restart(far)
        await until(lambda: first.members.state(far) == "alive", 30)
        assert await first.call(f"counter@{far}", "where") == far

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("is_back", [True, False])
def test_casts_wait_drain_timeout_for_a_node_without_a_state_file(sim_seed, is_back):
    async def main(sim):
        await hosts(sim, "ac", disk=False)
        async with (
            client_of(sim, "a") as client,
            listening(client, Undelivered) as lost,
            trio.open_nursery() as nursery,
        ):
            await client.cast("counter@c", "add_later", 0)
            await client.call("counter@c", "where")
            nursery.start_soon(sim.stop, "c")
            while "c" in client.ring:
                await client.cast("counter@c", "add_later", 1)
                await trio.sleep(0.002)
            await trio.sleep(3)
            await sim.start("d", seeds=[at("a")])  # the members change once more
            await trio.sleep(3)
            assert not lost
            if is_back:
                await sim.restart("c")
            await trio.sleep(Config().drain_timeout)
            if is_back:
                assert await client.call("counter@c", "add", 0) > 0
            assert bool(lost) != is_back

    simulate(main, seed=sim_seed)


def test_no_cast_waits_for_ever_for_a_former_member(sim_seed):
    async def main(sim):
        await hosts(sim, "ac", disk=False)
        async with (
            client_of(sim, "a") as client,
            listening(client, Undelivered) as lost,
            trio.open_nursery() as nursery,
        ):
            await client.call("counter@c", "where")
            nursery.start_soon(sim.stop, "c")
            while "c" in client.ring:
                await client.cast("counter@c", "add_later", 1)
                await trio.sleep(0.002)
            await trio.sleep(0.1)
            with trio.fail_after(0.01), pytest.raises(NodeDown):
                await client.call("counter@c", "where")
            await sim.start("c", actors={"counter": Counter})  # it joins no ring
            link = client._runtime.kernel.peers["c"]
            await until(lambda: link.connection and not link.messages_to_deliver(), 4)
            await trio.sleep(sim_seed % 2 * Config().drain_timeout)
            await sim.stop("c")
            await client.cast("counter@c", "add_later", 1)
            await until(lambda: lost, 3 * Config().drain_timeout)

    simulate(main, seed=sim_seed)
