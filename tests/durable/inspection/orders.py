"""Orders with indexes, for the tests of `find` and `keys`."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import StrEnum

from clusterkit import DurableEntity, call, create_client

NOON = datetime(2026, 7, 1, 12, tzinfo=UTC)
OPEN = {"status": "open"}


class Status(StrEnum):
    OPEN = "open"
    PAID = "paid"


@dataclass
class OrderState:
    user: str
    placed: datetime
    status: Status = Status.OPEN
    note: str = ""


class Orders:
    @call
    def place(self, user, minute=0, note=""):
        self.state = OrderState(user, NOON + timedelta(minutes=minute), note=note)

    @call
    def pay(self):
        self.state.status = Status.PAID

    @call
    def clear(self):
        self.state = None

    @call
    def remove(self):
        self.delete()


class Order(
    Orders,
    DurableEntity[OrderState | None],
    kind="order",
    index=["user", ("status", "placed")],
):
    pass


async def place(node, n, note=""):
    """Place the orders o0, o1 and so on for ann, a minute apart."""
    for i in range(n):
        await node.call(f"order/o{i}", "place", "ann", i, note)


def client_of(sim, node, **options):
    where = {"nodes": [node.address], "platform": sim.platform("web")}
    return create_client("web", cookie="simulated", **where, **options)


def keys_of(page):
    return [found.key for found in page.items]


async def pages_of(method, *args, **options):
    """Return the items of each page."""
    pages = [await method(*args, **options)]
    while pages[-1].next is not None:
        pages.append(await method(*args, **options, after=pages[-1].next))
    return [page.items for page in pages]
