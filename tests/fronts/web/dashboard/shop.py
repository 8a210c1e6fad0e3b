"""A kind with all that its page shows, and with rows that are hard to show."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import trio
from pydantic import SecretStr

from clusterkit import DurableEntity, Entity, call, cast, feed, task, web
from clusterkit.inspection.sender import ask
from tests.fronts.web.dashboard.clusters import MARKUP, SECRET, serving
from tests.integration.nodes import running
from tests.waiting import until

ODD_KEY = f"a/b?c=d&e+%20#\u202e {MARKUP}"


@dataclass
class Line:
    sku: str = ""
    count: int = 1


@dataclass
class Purchase:
    status: str = "open"
    note: str = ""
    lines: list[Line] = field(default_factory=list)
    card: SecretStr | None = None


class Order(DurableEntity[Purchase], kind="orders"):
    @feed
    def status(self) -> str:
        return self.state.status

    @call
    def place(self, note: str) -> None:
        self.state.note, self.state.card = note, SecretStr("4111-secret")
        self.state.lines = [Line(f"sku-{n}", n + 1) for n in range(3)]

    @call
    async def check_out(self) -> None:
        await self.remind("private nudge", every="0 9 * * *")
        await self.ship["private parcel"].start()

    @cast
    def pay(self) -> None:
        raise ValueError(f"private currency {MARKUP}")

    @call
    async def hang(self) -> None:
        await trio.sleep_forever()

    @task(durable=True)
    async def ship(self, run) -> None:
        await trio.sleep_forever()

    async def handle_reminder(self, name) -> None: ...


class Basket(Entity, kind="baskets"):
    items = ()

    def dump(self):
        return self.items

    def load(self, value) -> None:
        self.items = value

    @call
    def add(self, item: str) -> None:
        self.items = [*self.items, item]
        self.send_after(3600, "private timer")

    def handle_info(self, message) -> None:
        pass


def row(version=1, **state):
    return json.dumps({"version": version, "state": state}).encode()


async def fill(host):
    """Start the order `stuck`, whose post fails, and store 30 usual and some odd rows."""
    order = host.entity(Order, "stuck")
    await order.call(Order.place, f"private note {MARKUP}")
    await order.call(Order.check_out)
    await order.post(Order.pay)
    rows = {f"order-{n:02}": row(status="paid") for n in range(30)} | {
        ODD_KEY: row(note=f"\x1b[2J\u202e{MARKUP}", **{MARKUP: 1}),
        "broken": b'{"version":1,"state":{"note":"\xff',
        "misfit": row(lines=7),
        "newer": row(version=9, status="sent"),
        "huge": row(note="x" * 200_000, lines=[{"sku": "y" * 30}] * 1000),
    }

    def insert(transaction):
        statement = "insert into ck_state (kind, key, version, stamp, value) "
        values = "values ('orders', :key, 1, 0, :data)"
        for key, data in rows.items():
            transaction.execute(statement + values, key=key, data=data)

    await host.store.database().request(insert, "transaction")
    while True:
        found = await ask(host._runtime, "failed_posts", "orders/", {"key": None})
        if found["posts"] and found["posts"][0]["error"]:
            return
        await trio.sleep(0.05)


@asynccontextmanager
async def real_shop(path, wrap=lambda application: application):
    """Run a filled shop on a real node; yield the address of its pages."""
    options = {"store": str(path), "entities": [Order, Basket], "ring": "shop"}
    async with running("a", **options) as node:
        await until(lambda: node._runtime.router.placement.kinds)
        await fill(node)
        async with serving(
            wrap(web.app(node, operator_secret=SECRET, public=True))
        ) as url:
            yield url
