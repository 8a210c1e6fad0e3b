"""A client does not use a removed node in place of its cluster."""

from __future__ import annotations

import sys

import pytest
import trio

from clusterkit import Entity, call, cast, create_cluster
from clusterkit.errors import NodeDown
from clusterkit.testing import simulated
from tests.core.clients.counters import Counter, client_of
from tests.durable.hosts import COOKIE, environment
from tests.promises import Promise
from tests.sim.rings import form, until

once = simulated(seeds=[0])


class Visits(Entity, kind="visits"):
    def __init__(self):
        self.n = 0

    @cast
    def add(self):
        self.n += 1

    @call
    def get(self):
        return self.node.name, self.n


async def without_last(sim, names):
    nodes = await form(sim, names, entities=[Visits], actors={"counter": Counter})
    await trio.sleep(6)
    await nodes[0].gossip.remove(names[-1])
    await trio.sleep(3)
    return nodes


async def visit(client):
    await client.entity(Visits, "home").cast(Visits.add)
    return await client.entity(Visits, "home").call(Visits.get)


@pytest.mark.parametrize("names", ["ab", "abc"])
@once
async def test_new_clients_pass_over_a_removed_node(sim, names):
    await without_last(sim, names)
    for n in range(1, 9):
        began = sim.now
        async with client_of(sim, names, f"script{n}") as client:
            assert client.connected_to != names[-1]
            assert (await visit(client))[1] == n
            assert await client.call(f"counter@{names[-1]}", "where") == names[-1]
        assert sim.now - began < 0.5


@once
async def test_removed_nodes_do_not_take_turns_ahead_of_a_member(sim):
    a, *_ = await form(sim, "abcd", entities=[Visits])
    await trio.sleep(6)
    await a.gossip.mremove(["b", "c", "d"])
    await trio.sleep(3)
    for n in range(1, 9):
        sim.platform(name := f"script{n}")
        sim.network.delay(name, "a", 0.06)
        async with client_of(sim, "abcd", name) as client:
            assert client.connected_to == "a"


@once
async def test_a_client_fails_while_only_a_removed_node_answers(sim):
    _, b, c = await without_last(sim, "abc")
    async with client_of(sim, "ac") as earlier:
        await sim.crash("a")
        async with client_of(sim, "ac", "script") as client:
            with pytest.raises(NodeDown, match="c was removed from its ring: let it"):
                await visit(client)
            assert await visit(earlier) == ("b", 1)
            await c.gossip.meet(b.address)
            await until(lambda: client.connected_to == "c")


@once
async def test_a_connected_client_leaves_a_node_that_is_removed(sim):
    nodes = await form(sim, "ab", entities=[Visits])
    await trio.sleep(6)
    async with client_of(sim, "ab") as client:
        kept, removed = sorted(nodes, key=lambda n: n.name == client.connected_to)
        await kept.gossip.remove(removed.name)
        await until(lambda: client.connected_to == kept.name)
        assert await visit(client) == (kept.name, 1)


@once
async def test_a_client_of_only_a_removed_node_uses_it(sim):
    await without_last(sim, "ab")
    async with client_of(sim, "b") as client:
        assert await client.call("counter", "where") == "b"


@once
async def test_clients_use_the_only_host_after_its_removal(sim):
    a = await sim.start("a")
    await sim.start("b", entities=[Visits], seeds=[a.address])
    await trio.sleep(6)
    await a.gossip.remove("b")
    for n in range(1, 7):
        async with client_of(sim, "ab", f"script{n}") as client:
            assert await visit(client) == ("b", n)


@once
async def test_clients_use_nodes_that_have_removed_each_other(sim):
    sim.network.everywhere(delay=0.001)
    a, b = await form(sim, "ab", entities=[Visits])
    await trio.sleep(6)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.gossip.remove, "b")
        nursery.start_soon(b.gossip.remove, "a")
    await trio.sleep(3)
    async with client_of(sim, "ab") as client:
        assert (await visit(client))[1] == 1


OLD_CLIENT = """
import os, sys
from clusterkit import blocking

cookie = os.environ["CLUSTERKIT_COOKIE"]
with blocking.create_client("old", nodes=sys.argv[1:], cookie=cookie) as client:
    print(*client.call("visits/home", "get", timeout=60))
"""


@Promise("neighbouring-releases-cooperate")
async def test_a_client_of_the_previous_release_reads_the_list(
    previous_release, tmp_path
):
    async with create_cluster("a", port=0, cookie=COOKIE, entities=[Visits]) as a:
        script = await trio.run_process(
            [sys.executable, "-c", OLD_CLIENT, str(a.address)],
            env=environment(previous_release),
            cwd=tmp_path,
            capture_stdout=True,
        )
    assert script.stdout.split() == [b"a", b"0"]
