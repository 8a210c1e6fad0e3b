"""A day at the bank of `bank.py`: a transfer, a delivered order and a refunded one.

An argument names the store: a file or a PostgreSQL URL. By default it is a temporary file.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable
from tempfile import TemporaryDirectory

from bank import Account, Order

from clusterkit import Rejected, aio


async def until(value: object, read: Callable[[], Awaitable[object]]) -> object:
    """Wait for a value: a post takes effect a moment after its sender has answered."""
    while await read() != value:  # noqa: ASYNC110
        await asyncio.sleep(0.02)
    return value


async def main(store: str) -> None:
    async with aio.create_cluster(
        "bank", port=0, cookie="monster", entities=[Account, Order], store=store
    ) as node:
        ann, bob = node.entity(Account, "ann"), node.entity(Account, "bob")
        await ann.call(Account.deposit, 100)
        for _ in range(2):  # the browser sends its request twice
            await ann.idempotent("request-1").call(Account.transfer, "bob", 30)
        print("ann has", await ann.call(Account.balance))
        try:
            await ann.call(Account.transfer, "bob", 500)
        except Rejected as error:
            print("refused:", error)

        tea = node.entity(Order, await ann.call(Account.buy, "bob", 20, 3600))
        await until("open", lambda: tea.call(Order.status))
        await tea.call(Order.deliver)
        print("bob has", await until(50, lambda: bob.call(Account.balance)))

        milk = node.entity(Order, await ann.call(Account.buy, "bob", 40, 0.1))
        print("the milk is", await until("refunded", lambda: milk.call(Order.status)))
        print("ann has", await until(50, lambda: ann.call(Account.balance)))


with TemporaryDirectory() as folder:
    asyncio.run(main(sys.argv[1] if sys.argv[1:] else f"{folder}/bank.db"))
