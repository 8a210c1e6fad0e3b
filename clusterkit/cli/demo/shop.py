"""The actors of `cluster-cli demo --ui`: a shop with traffic, a supervisor and a bug."""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from math import sin
from random import Random
from typing import Any, Final

import trio

from clusterkit.actors.decorators import cast
from clusterkit.actors.entity import Entity
from clusterkit.actors.server import GenServer
from clusterkit.actors.supervisor import Supervisor
from clusterkit.cli.demo.bank import CUSTOMERS, Account, Order
from clusterkit.errors import ClusterError

PRICES: Final = {"tea": 4, "bread": 3, "cheese": 7}


class Cart(Entity):
    """Counts the items of one customer."""

    items = 0

    @cast
    async def add(self) -> None:
        """Add an item."""
        self.items += 1


class Checkout(GenServer):
    """Charges for items; crashes on one that has no price."""

    takings = 0

    @cast
    async def charge(self, item: str) -> None:
        """Charge for an item, as slowly as a bank."""
        await trio.sleep(0.04)
        self.takings += PRICES[item]


class Customers(GenServer):
    """Fills carts all over the cluster, in waves."""

    async def init(self) -> None:
        """Begin to shop."""
        self._random = Random(self.node.name)  # noqa: S311 - no secret
        self.send_after(0, self._random.randrange(150, 195))

    async def handle_info(self, message: Any) -> None:
        """Shop for one round, whose number is the message."""
        self.send_after(0.2, message + 1)
        checkout = self.node.ref(Checkout, "checkout")
        with trio.move_on_after(1), suppress(ClusterError):  # a node may be down
            if message % 200 == 0:
                await checkout.cast(Checkout.charge, "unicorn")
            for _ in range(self._random.randint(1, 5)):
                await checkout.cast(Checkout.charge, self._random.choice([*PRICES]))
            for _ in range(round(12 + 6 * sin(message / 10))):
                key = f"user:{self._random.randrange(100)}"
                await self.node.ref(Cart, "cart", key=key).cast(Cart.add)


class Buyers(GenServer):
    """Moves money between durable accounts, and keeps a few orders in their sagas."""

    async def init(self) -> None:
        """Begin to buy."""
        self._random = Random()  # noqa: S311 - no secret
        self._open: deque[str] = deque()
        self.send_after(0, None)

    async def handle_info(self, message: Any) -> None:
        """Make a transfer and an order; confirm the oldest of five open orders."""
        buyer, seller = self._random.sample(CUSTOMERS, 2)
        with suppress(ClusterError):  # an account may be empty, or a node drained
            await self.node.entity(Account, buyer).call(Account.transfer, seller, 1)
            key = f"{self._random.getrandbits(32):08x}"
            await self.node.entity(Order, key).call(Order.place, buyer, seller, 1)
            self._open.append(key)
            if len(self._open) > 4:
                await self.node.entity(Order, self._open.popleft()).call(Order.confirm)
        self.send_after(1, message)


class Shop(Supervisor):
    """Supervises the checkout, the customers and the buyers."""

    async def init(self) -> None:
        """Start all three."""
        await self.start_child("checkout", Checkout)
        await self.start_child("customers", Customers)
        await self.start_child("buyers", Buyers)
