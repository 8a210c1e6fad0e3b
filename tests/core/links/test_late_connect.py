"""`connect` is not failed by the timeout of an outage that it has replaced."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Config
from clusterkit.errors import NodeDown
from clusterkit.testing import simulated


@simulated(seeds=range(4))  # the seed decides which of the two tasks runs first
async def test_a_connect_at_the_moment_when_an_outage_times_out_gets_its_time(sim):
    config = Config(backoff_first=1000, backoff_cap=1000, backoff_long_cap=1000)
    a, b = await sim.start("a", config=config), await sim.start("b")
    await sim.crash("b")
    a.kernel.set_address(b.info)
    link = a.kernel.link_to("b")
    link.pinned = True
    link.ensure_dialling()
    await trio.sleep(config.down_after)
    began = trio.current_time()
    with pytest.raises(NodeDown):
        await a.kernel.connect(b.address)
    assert trio.current_time() - began == pytest.approx(config.down_after)
