"""Nodes with different settings take each other for alive, as long as they answer."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Config
from clusterkit.events import MemberDown, MemberSuspect
from clusterkit.httpcluster.members import HttpMembers
from clusterkit.testing.sim import simulate
from tests.core.httpcluster.http_world import HttpWorld, sees, until, url
from tests.sim.rings import listening

QUICK, SLOW = 0.1, 2.5


def in_http_world(scenario, seed):
    async def main(sim):
        async with trio.open_nursery() as nursery:
            await scenario(HttpWorld(sim, nursery))
            nursery.cancel_scope.cancel()

    simulate(main, seed=seed)


async def start_mixed(world, slow, **options):
    """Start a quick node and some slow ones; return the quick one."""
    quick = await world.start("quick", interval=QUICK, **options)
    names = [f"slow{number}" for number in range(slow)]
    for name in names:
        await world.start(name, interval=SLOW, seeds=[url("quick")])
    await until(lambda: sees(quick, ["quick", *names]))
    return quick


async def nobody_dies(observer, seconds=15.0):
    async with listening(observer, MemberDown) as events:
        await trio.sleep(seconds)
    assert events == []


@pytest.mark.parametrize("slow", [1, 8])
@pytest.mark.parametrize("release", ["this", "earlier"])
def test_a_slow_http_member_that_answers_is_alive(sim_seed, monkeypatch, release, slow):
    if release == "earlier":  # it does not publish its interval
        monkeypatch.setattr(HttpMembers, "_read_interval", lambda *_: 0.0)

    async def scenario(world):
        await nobody_dies(await start_mixed(world, slow))

    in_http_world(scenario, sim_seed)


def test_a_slow_http_member_that_cannot_be_dialled_is_alive(sim_seed):
    async def scenario(world):
        quick = await start_mixed(world, 1, allow=[])
        await nobody_dies(quick)
        await world.crash("slow0")
        await until(lambda: quick.members.state("slow0") == "dead", 20 * SLOW)

    in_http_world(scenario, sim_seed)


def test_an_http_member_whose_answers_take_many_intervals_is_alive(sim_seed):
    async def scenario(world):
        a = await world.start("a", interval=QUICK)
        await world.start("b", interval=QUICK, seeds=[url("a")])
        await until(lambda: a.members.url("b"))
        world.slow = {"a": 3.0, "b": 3.0}
        await nobody_dies(a)
        world.hangs.add("b")
        await until(lambda: a.members.state("b") == "dead", 15.0)

    in_http_world(scenario, sim_seed)


CONFIGS = {
    "quick": Config(ping_after=0.2, probe_timeout=0.1, dead_after=0.8),
    "usual": Config(),
    "calm": Config(gossip_interval=20.0),
    "slow": Config(ping_after=10.0, dead_after=30.0, gossip_interval=20.0),
}


@pytest.mark.parametrize("listener", ["quick", "usual", "calm"])
def test_a_member_that_pings_seldom_is_not_suspected(sim_seed, listener):
    async def main(sim):
        a = await sim.start("a", config=CONFIGS[listener])
        b = await sim.start("b", config=CONFIGS["slow"])
        await b.meet(a.address)
        async with listening(a, MemberSuspect, MemberDown) as events:
            await trio.sleep(15)
        assert events == []

    simulate(main, seed=sim_seed)
