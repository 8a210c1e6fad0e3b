"""Clusters over HTTP whose seed is a load balancer, or another URL of a node."""

from __future__ import annotations

import pytest
import trio

from .http_byzantine_member import ByzantineMember
from .http_world import formed, run_world, sees, until, url


class Balancer:
    """Passes each request to another node: in order of their names, or at random."""

    def __init__(self, world, *, at_random):
        self._world = world
        self._rng = world.sim.generator("balancer") if at_random else None
        self._count = 0

    def gossip(self, body, source):
        nodes = self._world.nodes
        names = sorted(nodes)
        self._count += 1
        name = self._rng.choice(names) if self._rng else names[self._count % len(names)]
        return nodes[name].gossip(body, source)


@pytest.mark.parametrize("at_random", [False, True])
@pytest.mark.parametrize("count", [1, 2, 10])
def test_a_node_can_join_through_a_load_balancer(sim_seed, at_random, count):
    async def scenario(world):
        nodes = await formed(world, count, monitors=0)
        world.stand_ins["balancer"] = Balancer(world, at_random=at_random)
        nodes.append(await world.start("x", seeds=[url("balancer")]))
        names = [node.name for node in nodes]
        await until(lambda: all(sees(node, names) for node in nodes), 30)

    run_world(scenario, sim_seed)


@pytest.mark.parametrize("at_random", [False, True])
def test_nodes_with_only_a_load_balancer_as_seed_form_a_cluster(sim_seed, at_random):
    async def scenario(world):
        world.stand_ins["balancer"] = Balancer(world, at_random=at_random)
        names = [f"n{i}" for i in range(10)]
        seeds = [url("balancer")]
        nodes = [await world.start(name, seeds=seeds) for name in names]
        await until(lambda: all(sees(node, names) for node in nodes))
        # Few requests still go through the balancer.
        world.posted.clear()
        await trio.sleep(60)
        asked = [to for _, to, _ in world.posted if to.startswith(url("balancer"))]
        assert len(asked) < len(world.posted) / 5

    run_world(scenario, sim_seed)


def test_a_node_with_a_wrong_url_is_reached_by_its_seed_url(sim_seed):
    async def scenario(world):
        a = await world.start("a", at=url("nowhere"))
        b = await world.start("b", seeds=[url("a")], at=url("elsewhere"))
        await until(lambda: sees(a, "ab") and sees(b, "ab"))
        b.state.set("x", 1)
        await until(lambda: a.state.value("b", "x") == 1)
        a.state.set("x", 2)
        await until(lambda: b.state.value("a", "x") == 2)
        await trio.sleep(60)
        assert sees(a, "ab")
        assert sees(b, "ab")

    run_world(scenario, sim_seed)


@pytest.mark.parametrize(
    "at", ["http://10.0.0.1/", "ftp://x", "http://a b", "", "x" * 512]
)
def test_the_url_that_a_seed_claims_is_dialled_only_if_allowed(at):
    async def scenario(world):
        world.stand_ins["byzantine"] = byzantine = ByzantineMember(place=at)
        a = await world.start("a", seeds=[url("byzantine")])
        await trio.sleep(10)
        assert len(byzantine.requests) > 3
        assert {to for _, to, _ in world.posted} == {f"{url('byzantine')}/gossip"}
        assert a.members.alive() == ("a",)

    run_world(scenario)


@pytest.mark.parametrize("at_random", [False, True])
def test_nodes_that_claim_the_balancers_url_log_a_warning(sim_seed, at_random, caplog):
    async def scenario(world):
        at = url("balancer")
        world.stand_ins["balancer"] = Balancer(world, at_random=at_random)
        nodes = [await world.start(name, seeds=[at], at=at) for name in "abcd"]
        await until(lambda: any(node.refused["url_taken"] for node in nodes))

    run_world(scenario, sim_seed)
    logged = [m for m in caplog.messages if m.startswith("http_url_taken ")]
    assert "give each node its own URL" in logged[0]


def test_a_seed_with_this_nodes_name_is_tried_again(sim_seed):
    async def scenario(world):
        other = ByzantineMember("a")
        world.stand_ins["b"] = other
        a = await world.start("a", seeds=[url("b")])
        await until(lambda: a.refused["name_taken"] > 2)
        del world.stand_ins["b"]
        b = await world.start("b")
        await until(lambda: sees(a, "ab") and sees(b, "ab"))

    run_world(scenario, sim_seed)
