"""The event of a handler is the name of its attribute."""

from __future__ import annotations

import pytest

from clusterkit import GenServer, call, cast, stream
from tests.unit.nodes import pair, virtual


def reader(field):
    """Make a handler; all have the same function name."""

    @call
    async def total(self):
        return getattr(self, field)

    return total


def without_wraps(function):
    async def _inner(self, *args):
        return await function(self, *args)

    return _inner


class Base(GenServer):
    @call
    async def fetch(self):
        return "base"


class Shop(Base):
    sold, returned = 100, 7
    total = reader("sold")
    refunds = reader("returned")
    raw = Base.fetch
    _raw = Base.fetch

    @call
    async def fetch(self):
        return f"shop and {await self._raw()}"

    @call
    @without_wraps
    async def price(self, n):
        return n

    @cast
    @without_wraps
    async def close(self):
        self.sold = 0


@pytest.mark.parametrize("at", ["", "@b"])
@virtual
async def test_each_handler_is_reached_by_the_name_of_its_attribute(at):
    async with pair(actors={"shop": Shop}) as (a, b):
        shop = (a if at else b).ref(Shop, "shop", at="b")
        assert await shop.call(Shop.total) == 100
        assert await shop.call(Shop.refunds) == 7
        assert await shop.call(Shop.fetch) == "shop and base"
        assert await shop.call(Base.fetch) == "shop and base"
        assert await shop.call(Shop.raw) == "base"
        assert await shop.call(Shop.price, 5) == 5
        await shop.cast(Shop.close)
        assert await shop.call(Shop.total) == 0


def test_an_alias_leaves_the_name_of_the_original():
    assert (Base.fetch.event, Shop.raw.event) == ("fetch", "raw")
    assert set(Base._clusterkit_handlers) == {"fetch"}


class Discounter(Shop):
    """Calls the handlers that it overrides by the name of their class."""

    @call
    async def price(self, n):
        return await Shop.price(self, n) - 1

    @cast
    async def close(self):
        await Shop.close(self)
        self.returned = 0

    @stream
    async def feed(self, out):
        return await Feeding.feed(self, out)


class Feeding(GenServer):
    @stream
    async def feed(self, out):
        return "fed"


@virtual
async def test_a_handler_of_the_base_class_can_be_called_with_self():
    async with pair(actors={"shop": Discounter}) as (a, _):
        shop = a.ref(Discounter, "shop", at="b")
        assert await shop.call(Discounter.price, 5) == 4
        async with shop.stream(Discounter.feed) as feed:
            assert await feed.result() == "fed"
        await shop.cast(Discounter.close)
        assert await shop.call(Shop.total) == await shop.call(Shop.refunds) == 0
