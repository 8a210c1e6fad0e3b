"""`find` and `keys` on asyncio and in threads, and the program of the how-to."""

import runpy
import sqlite3

import httpx
import pytest

from clusterkit import DurableEntity, Found, aio, blocking, call
from clusterkit.errors import BadCursor, ConfigError
from tests.docs.checkouts import ROOT
from tests.docs.pages import blocks
from tests.durable.inspection.orders import (
    NOON,
    Order,
    OrderState,
    Status,
    keys_of,
    place,
)
from tests.fronts.aio.running import COOKIE, HERE, on_asyncio
from tests.store.nodes import node_with

OPEN = {"status": Status.OPEN}  # an enum that is not registered
FIRST = Found("o0", OrderState("ann", NOON))


@pytest.mark.parametrize("run_in", ["thread", "loop"])
@on_asyncio
async def test_on_asyncio(sqlite_url, run_in):
    options = {"entities": [Order], "store": sqlite_url, "run_in": run_in}
    async with (
        aio.create_cluster("a", **HERE, **options) as node,
        aio.create_client(
            "web", nodes=[node.address], cookie=COOKIE, run_in=run_in
        ) as client,
    ):
        await place(node, 3)
        for front in node, client:
            page = await front.find(Order, OPEN, order="-placed", limit=2, timeout=60)
            assert keys_of(page) == ["o2", "o1"]
            rest = await front.find(Order, OPEN, order="-placed", after=page.next)
            assert rest.items == [FIRST]
            keys = await front.keys(Order, prefix="o", limit=2)
            assert (await front.keys(Order, prefix="o", after=keys.next)).items == [
                "o2"
            ]
            with pytest.raises(BadCursor):
                await front.find(Order, OPEN, after=page.next)


def test_in_threads(sqlite_url):
    with (
        blocking.create_cluster(
            "a", **HERE, entities=[Order], store=sqlite_url
        ) as node,
        blocking.create_client("web", nodes=[node.address], cookie=COOKIE) as client,
    ):
        for n in range(3):
            node.entity(Order, f"o{n}").call(Order.place, "ann", n)
        for front in node, client:
            page = front.find(Order, OPEN, order="-placed", limit=2, timeout=60)
            rest = front.find(Order, OPEN, order="-placed", after=page.next)
            assert (keys_of(page), rest.items) == (["o2", "o1"], [FIRST])
            keys = front.keys(Order, prefix="o", limit=2)
            assert front.keys(Order, prefix="o", after=keys.next).items == ["o2"]
            with pytest.raises(ConfigError, match="has no index"):
                front.find(Order, {"note": ""})


@on_asyncio
async def test_the_page_of_open_orders(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    example = runpy.run_path(str(ROOT / "docs/examples/web/order_list.py"))

    async def served(scope, receive, send):
        await example["app"](scope | {"state": state}, receive, send)

    transport = httpx.ASGITransport(served)
    async with (
        example["lifespan"](example["app"]) as state,
        httpx.AsyncClient(transport=transport, base_url="http://shop") as http,
    ):
        for key, user in ("o1", "ann"), ("o2", "ann"), ("o3", "bob"):
            await http.put(f"/orders/{key}?user={user}&cents=500")
        await http.post("/orders/o2/payment")
        first = (await http.get("/orders?limit=1")).json()
        [found] = first["items"]
        assert (found["key"], found["state"]["user"]) == ("o3", "bob")
        rest = (await http.get(f"/orders?after={first['next']}")).json()
        assert ([found["key"] for found in rest["items"]], rest["next"]) == (
            ["o1"],
            None,
        )
        wrong = await http.get("/orders?after=<b>")
        assert (wrong.status_code, wrong.json()["code"]) == (422, "bad_cursor")
        assert "<b>" not in wrong.text
        assert "placed" in (await http.get("/openapi.json")).text


async def test_the_report_in_sql(store_url):
    if "://" not in store_url and sqlite3.sqlite_version_info < (3, 38):
        pytest.skip("this SQLite lacks ->>")
    page = blocks(ROOT / "docs/how-to/find-entities.md")
    [report] = [block.text for block in page if block.language == "sql"]

    class Priced(DurableEntity[dict[str, int | str]], kind="order"):
        @call
        def put(self, **fields):
            self.state = fields

    async with node_with(store_url, entities=[Priced]) as node:
        orders = ("ann", "open"), ("ann", "paid"), ("bob", "open"), ("bob", "open")
        for n, (user, status) in enumerate(orders):
            await node.call(f"order/{n}", "put", user=user, status=status, cents=n)
        rows = await node.store.database().read(report)
    assert [*map(tuple, rows)] == [("bob", 5), ("ann", 0)]
