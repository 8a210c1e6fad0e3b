"""After `exit`, an entity waits a quarter of `drain_timeout` for its concurrent calls."""

from __future__ import annotations

from contextlib import nullcontext

import pytest
import trio

from clusterkit import call
from clusterkit.errors import ActorDown
from clusterkit.testing import simulated

from .carts import Cart, cart, hosts


class Closing(Cart):
    @call(concurrent=True)
    async def export(self, seconds):
        await self.ref.call(Closing.finish)
        await trio.sleep(seconds)
        return "exported"

    @call
    def finish(self):
        self.exit()


@pytest.mark.parametrize(("seconds", "is_cut"), [(2.4, False), (2.6, True)])
@simulated(seeds=[0])
async def test_an_exit_cuts_a_slow_concurrent_call(sim, seconds, is_cut):
    web, _ = await hosts(sim, "a", Closing)
    with pytest.raises(ActorDown) if is_cut else nullcontext():
        assert await cart(web).call(Closing.export, seconds) == "exported"
