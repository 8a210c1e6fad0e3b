"""An accepted connection is not the node's answer: it may be busy, frozen or a proxy."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Config, create_client
from clusterkit.errors import NodeDown
from clusterkit.names import Address, NodeInfo
from clusterkit.testing import simulated
from tests.sim.rings import Listed, at, form, until

once = simulated(seeds=[0])


async def mute_proxy(sim, port=7022):
    """Return an address that accepts connections, and says nothing."""
    return (await sim.network.host("proxy").listen(Address("proxy", port))).address


@pytest.mark.parametrize("way", ["seed", "hint", "discovery"])
@once
async def test_a_node_meets_one_that_answers_late(sim, way):
    """A proxy beside the node accepts at once, and each answer takes 0.8 s."""
    a = await sim.start("a")
    host = sim.network.host("b")
    connect = host.connect

    async def connect_at_once(address):
        sim.delay("a", "b", 0.0)
        stream = await connect(address)
        sim.delay("a", "b", 0.4)
        return stream

    host.connect = connect_at_once
    found = {"discover": Listed("a:7022")} if way == "discovery" else {}
    b = await sim.start("b", seeds=[] if found else [a.address], **found)
    if way == "hint":
        b.kernel.hint(NodeInfo("a", *await mute_proxy(sim)))
    await until(lambda: "a" in b.members.alive(), 10)


@once
async def test_a_dialer_waits_for_handshake_timeout(sim):
    await mute_proxy(sim)
    a = await sim.start("a", config=Config(handshake_timeout=3, give_up_tries=1))
    a.kernel.set_address(NodeInfo("b", "proxy", 7022))
    await a.cast("any@b", "thing")
    await trio.sleep(2.9)
    assert a.kernel.peers["b"].state == "down"
    await until(lambda: a.kernel.peers["b"].state == "given_up", 0.2)


@once
async def test_a_call_to_a_mute_address_fails_after_down_after_and_says_why(sim):
    a = await sim.start("a")
    a.kernel.set_address(NodeInfo("b", *await mute_proxy(sim)))
    with trio.fail_after(2.01), pytest.raises(NodeDown, match="but no handshake"):
        await a.ping("b")


@pytest.mark.parametrize("hint_after", [0, 1])
@once
async def test_a_mute_address_does_not_hold_up_another(sim, hint_after):
    a, b = await sim.start("a"), await sim.start("b")
    a.kernel.set_address(NodeInfo("b", *await mute_proxy(sim)))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.ping, "b")
        if hint_after:
            await trio.sleep(hint_after)
        a.kernel.hint(b.info)
        await until(lambda: a.kernel.is_connected("b"), 0.6)


@once
async def test_mute_addresses_do_not_hold_up_discovery(sim):
    await sim.start("a")
    mute = [str(await mute_proxy(sim, port)) for port in range(1, 17)]
    b = await sim.start("b", discover=Listed(*mute, "a:7022"))
    await until(lambda: "a" in b.members.alive(), 1.2)


@once
async def test_a_mute_seed_does_not_hold_up_the_first_message(sim):
    a = await sim.start("a", seeds=[f"b@{await mute_proxy(sim)}"])
    with trio.fail_after(0.6):
        await a._features.arrival.wait()


@once
async def test_a_frozen_node_holds_up_neither_a_client_nor_its_own_death(sim):
    a, _, _ = await form(sim, "abc")
    sim.pause("b")
    began, platform = sim.now, sim.platform("web")
    nodes = [at("b"), at("a")]
    async with create_client(
        "web", nodes=nodes, cookie="simulated", platform=platform
    ) as web:
        await until(lambda: web.connected_to == "a", 0.3)
    await until(lambda: a.members.state("b") == "dead", 10)
    assert sim.now - began < 5
    sim.resume("b")
