"""A seed that cannot be met is logged, at growing intervals."""

from __future__ import annotations

import trio

from clusterkit.testing import simulated

once = simulated(seeds=[0])


@once
async def test_a_missing_seed_is_logged_at_growing_intervals(sim, caplog):
    await sim.start("a", seeds=["ghost@a:7999"])
    await trio.sleep(300.0)
    logged = [m for m in caplog.messages if m.startswith("seed_not_met ")]
    assert 5 <= len(logged) <= 11


@once
async def test_a_seed_that_refuses_does_not_fill_either_log(sim, caplog):
    b = await sim.start("b", cookie="other")
    await sim.start("a", seeds=[b.address])
    await trio.sleep(300.0)
    refused = [m for m in caplog.messages if m.startswith("link_refused ")]
    for peer in "ab":
        lines = [line for line in refused if f"peer={peer} " in line]
        assert 2 <= len(lines) <= 6, lines
        assert "more=" not in lines[0]
        assert "more=" in lines[-1]


@once
async def test_a_seed_that_is_given_twice_is_sought_and_logged_once(sim, caplog):
    node = await sim.start("a", seeds=["ghost@a:7999", "ghost@a:7999"])
    node.gossip.seek(["ghost@a:7999"])
    await trio.sleep(7.0)
    logged = [m for m in caplog.messages if m.startswith("seed_not_met ")]
    assert len(logged) == 1
