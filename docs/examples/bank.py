"""A bank. An order holds the money until it is delivered, or refunds it after a timeout.

This is only the entities. `bank_day.py` runs them.
"""

from dataclasses import dataclass
from typing import Literal

from clusterkit import Rejected, Reminder, aio, call


@dataclass
class Wallet:
    cents: int = 0
    orders: int = 0


class Account(aio.DurableEntity[Wallet], kind="account"):
    @call
    def balance(self) -> int:
        return self.state.cents

    @call
    def deposit(self, cents: int) -> None:
        if cents <= 0:
            raise Rejected(f"cannot add {cents} cents")
        self.state.cents += cents

    def withdraw(self, cents: int) -> None:
        if not 0 < cents <= self.state.cents:
            raise Rejected(f"cannot take {cents} of {self.state.cents} cents")
        self.state.cents -= cents

    @call
    async def transfer(self, to: str, cents: int) -> None:
        self.withdraw(cents)
        await self.node.entity(Account, to).post(Account.deposit, cents)

    @call
    async def buy(self, seller: str, cents: int, seconds: float) -> str:
        self.withdraw(cents)
        self.state.orders += 1
        key = f"{self.key}-{self.state.orders}"
        order = self.node.entity(Order, key)
        await order.post(Order.open, self.key, seller, cents, seconds)
        return key


@dataclass
class Purchase:
    status: Literal["unknown", "open", "delivered", "refunded"] = "unknown"
    buyer: str = ""
    seller: str = ""
    cents: int = 0


class Order(aio.DurableEntity[Purchase], kind="order"):
    @call
    def status(self) -> str:
        return self.state.status

    @call
    async def open(self, buyer: str, seller: str, cents: int, seconds: float) -> None:
        self.state = Purchase("open", buyer, seller, cents)
        await self.remind("timeout", after=seconds)

    @call
    async def deliver(self) -> None:
        if self.state.status != "open":
            raise Rejected(f"the order is {self.state.status}")
        self.state.status = "delivered"
        await self.cancel_reminder("timeout")
        await self.pay(self.state.seller)

    async def handle_reminder(self, reminder: Reminder) -> None:
        self.state.status = "refunded"
        await self.pay(self.state.buyer)

    async def pay(self, to: str) -> None:
        await self.node.entity(Account, to).post(Account.deposit, self.state.cents)
