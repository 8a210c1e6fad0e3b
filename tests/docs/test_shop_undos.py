"""The undos of the example shop cope with a step that has no answer, whether it has acted."""

import importlib
import sys
from datetime import timedelta
from uuid import UUID

import pytest

from clusterkit import call
from clusterkit.testing.aio import simulated

from .checkouts import ROOT


@pytest.fixture
def shop(monkeypatch, own_names):
    monkeypatch.syspath_prepend(ROOT / "docs/examples/web")
    before = {*sys.modules}
    yield importlib.import_module("shop.tests.test_simulated")
    for name in {*sys.modules} - before:
        if name.partition(".")[0] == "shop":
            del sys.modules[name]


@pytest.mark.parametrize("has_acted", [True, False])
@pytest.mark.parametrize("step", ["reserve", "charge"])
@simulated(seeds=[0])
async def test_stock_and_money_return(sim, shop, monkeypatch, step, has_acted):
    async def unanswered(name, function, *args):
        result = await function(*args) if has_acted or name != step else None
        if name == step:
            raise ConnectionError
        return result

    class Unlucky(shop.Checkout, kind="checkout"):
        async def reserve(self) -> int | None:
            return await unanswered("reserve", super().reserve)

        async def charge(self, user_id: int, cents: int) -> None:
            await unanswered("charge", super().charge, user_id, cents)

        @call
        async def abort(self):
            await self.checkout.cancel()

    monkeypatch.setattr(shop, "Checkout", Unlucky)
    node, sessions = await shop.open_shop(sim, stock=1, cents=1000)
    await shop.order_tea(sessions, 1)
    await sim.skip(timedelta(seconds=10))
    await node.entity(Unlucky, UUID(int=1)).call(Unlucky.abort)
    await sim.skip(timedelta(minutes=1))
    assert await shop.statuses_and_stock(sessions) == (["declined"], 1)
    wallet = node.entity(shop.Wallet, shop.ANN)
    assert (await wallet.call(shop.Wallet.balance)).cents == 1000
