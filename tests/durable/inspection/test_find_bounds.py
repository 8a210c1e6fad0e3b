"""`find` with bounds, and `find_all`."""

from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import product
from zoneinfo import ZoneInfo

import pytest
import trio

from clusterkit import DurableEntity, Middleware, aio, blocking, call
from clusterkit.errors import BadArguments, ConfigError
from clusterkit.inspection.sender import ask
from tests.durable.inspection.order_hosts import QUERY, host
from tests.durable.inspection.orders import NOON, OPEN, Order, client_of, keys_of, place
from tests.fronts.aio.running import HERE, on_asyncio
from tests.marks import few_seeds
from tests.store.nodes import node_with

LONG = "x" * 400
BERLIN = ZoneInfo("Europe/Berlin")
TICK = timedelta(microseconds=1)
VALUES = {
    "number": [-(2**70), -(2**65), -(2**63), -1, 0, 9, 10, 2**65, 2**70],
    "text": ["", "Z", "a", "a b", "ab", LONG, LONG + "a", LONG + "b", "é"],
    "moment": [NOON - TICK, NOON, NOON.astimezone(BERLIN), NOON + TICK],
}


@dataclass
class Fields:
    group: str = ""
    number: int | None = None
    text: str | None = None
    moment: datetime | None = None


class Row(
    DurableEntity[Fields], kind="row", index=[("group", name) for name in VALUES]
):
    @call
    def put(self, group, name, n):
        self.state = Fields(group, **{name: VALUES[name][n]})


def minute(n):
    return NOON + timedelta(minutes=n)


async def test_bounds_select_what_python_would(store_url):
    async with node_with(store_url, entities=[Row]) as node:
        for (name, values), group in product(VALUES.items(), "abc"):
            for n in range(len(values)):
                await node.call(f"row/{group}{name}{n}", "put", group, name, n)
        for name, values in VALUES.items():
            for low, high in product([None, *values], repeat=2):
                if low is high is None:
                    continue
                expected = [
                    f"b{name}{n}"
                    for n, value in enumerate(values)
                    if (low is None or low <= value) and (high is None or value < high)
                ]
                for order, step in (name, 1), (f"-{name}", -1):
                    found = node.find_all(
                        Row, {"group": "b"}, order=order, at_least=low, below=high
                    )
                    keys = [each.key async for each in found]
                    assert keys == expected[::step], (order, low, high)


async def test_a_final_nul_makes_a_bound_the_next_text(store_url):
    texts = VALUES["text"]
    async with node_with(store_url, entities=[Row]) as node:
        for n in range(len(texts)):
            await node.call(f"row/{n}", "put", "b", "text", n)
        for n, text in enumerate(texts):
            for bound, expected in (
                ("at_least", texts[n + 1 :]),
                ("below", texts[: n + 1]),
            ):
                page = await node.find(
                    Row, {"group": "b"}, order="text", **{bound: f"{text}\0"}
                )
                assert [found.state.text for found in page.items] == expected


@few_seeds
async def test_a_host_reads_only_the_rows_within_the_bounds(sim):
    seen = []

    class Guard(Middleware):
        def incoming(self, message):
            if message.event == "inspect:find":
                seen.append(message.actor)
            yield

    await place(node := await host(sim, middleware=[Guard()]), 6)
    async with client_of(sim, node) as client:
        bounds = {"order": "-placed", "at_least": minute(1), "below": minute(4)}
        page = await client.find(Order, OPEN, **bounds, limit=2)
        assert keys_of(page) == ["o3", "o2"]
        bounds["at_least"] = "2026-07-01T12:00:30Z"  # the clock has moved on
        page = await client.find(Order, OPEN, **bounds, after=page.next)
        assert (keys_of(page), page.next) == (["o1"], None)
    assert {*seen} == {"order", "order/", "order/o1", "order/o2", "order/o3"}


@few_seeds
async def test_wrong_bounds_are_explained(sim):
    await place(node := await host(sim), 1)
    for where, order, bound, text in [
        (OPEN, None, NOON, "bounds of the field that find sorts by"),
        (OPEN, "status", "open", "leave it out of where"),
        (OPEN, "placed", 1.5, "cannot be found by this placed"),
        (OPEN, "placed", NOON.replace(tzinfo=None), "its bounds need one"),
    ]:
        with pytest.raises(ConfigError, match=text):
            await node.find(Order, where, order=order, at_least=bound)
    by_user = QUERY | {"where": {}, "order": "user"}
    for wrong in (
        QUERY | {"below": b"1"},
        by_user | {"below": 1},
        by_user | {"below": b""},
    ):
        with pytest.raises(BadArguments):
            await ask(node._runtime, "find", "order/", wrong)


@few_seeds
async def test_find_all_goes_through_pages_while_the_loop_changes_them(sim):
    await place(node := await host(sim), 5, note="x" * 400_000)  # two fill a page
    async for _ in node.find_all(Order, OPEN):
        break
    paid = []
    async for found in node.find_all(Order, OPEN, order="-placed", at_least=minute(1)):
        await node.entity(Order, found.key).call(Order.pay)
        await trio.sleep(20)
        paid.append(found.key)
    assert paid == ["o4", "o3", "o2", "o1"]
    assert [found async for found in node.find_all(Order, {"user": "bob"})] == []


BOUNDS = {"order": "placed", "at_least": minute(1), "below": minute(4)}


@on_asyncio
async def test_on_asyncio(sqlite_url):
    async with aio.create_cluster("a", **HERE, entities=[Order], store=sqlite_url) as a:
        await place(a, 5, note="x" * 400_000)
        keys = [found.key async for found in a.find_all(Order, OPEN, **BOUNDS)]
        assert keys == ["o1", "o2", "o3"]


def test_in_threads(sqlite_url):
    with blocking.create_cluster("a", **HERE, entities=[Order], store=sqlite_url) as a:
        for n in range(5):
            a.entity(Order, f"o{n}").call(Order.place, "ann", n, "x" * 400_000)
        keys = [found.key for found in a.find_all(Order, OPEN, **BOUNDS)]
        assert keys == ["o1", "o2", "o3"]
