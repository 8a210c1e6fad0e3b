"""A host that others took for dead stops answering from the past when it is back."""

from __future__ import annotations

import pytest
import trio

from clusterkit import call
from clusterkit.testing import simulated
from tests.sim.rings import until

from .carts import Cart, cart

once = simulated(seeds=[0])
STORE = "app.db"


class Slow(Cart):
    @call
    async def buy_after(self, seconds, item):
        await trio.sleep(seconds)
        return await self.buy(item)


async def take_over_from_frozen_host(sim):
    """Return a cart of b, which b has with [1] and a has taken over, at both nodes."""
    options = {"entities": {"cart": Slow}, "store": STORE}
    a = await sim.start("a", **options)
    b = await sim.start("b", seeds=[a.address], **options)
    await sim.converged()
    await trio.sleep(5)
    key = next(k for k in map(str, range(99)) if a.owner(k, kind="cart").id == "b")
    await cart(a, key).call(Cart.buy, 1)
    sim.pause("b")
    await until(lambda: a.owner(key, kind="cart").id == "a")
    return cart(a, key), cart(b, key)


@once
async def test_a_host_compares_versions_as_soon_as_it_learns_that_it_was_away(sim):
    at_a, at_b = await take_over_from_frozen_host(sim)
    await at_a.call(Cart.buy, 2)
    sim.resume("b")
    await sim.converged()
    await trio.sleep(0.5)
    assert await at_b.call(Cart.get) == [1, 2]


@once
async def test_it_compares_again_after_a_late_save_of_the_other_host(sim):
    at_a, at_b = await take_over_from_frozen_host(sim)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(at_a.within(20).call, Slow.buy_after, 8, 2)
        await trio.sleep(0.1)
        sim.resume("b")
    await trio.sleep(2)
    assert await at_b.call(Cart.get) == [1, 2]


@pytest.mark.parametrize("silent", [False, True])
@once
async def test_a_comparison_that_the_store_has_failed_is_repeated(sim, silent):
    at_a, at_b = await take_over_from_frozen_host(sim)
    await at_a.call(Cart.buy, 2)
    sim.store(STORE).down("b", silent=silent)
    sim.resume("b")
    await trio.sleep(35)
    sim.store(STORE).up()
    await trio.sleep(3)
    assert await at_b.call(Cart.get) == [1, 2]
