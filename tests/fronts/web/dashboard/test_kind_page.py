"""The page of a kind, served by a node that has neither the class nor the store."""

import json
import re
from random import Random

import pytest
import trio

from clusterkit import Config, StatefulEntity, call
from clusterkit.inspection.operations import OPERATIONS
from clusterkit.testing import simulated
from clusterkit.web.dashboard.notation import as_json
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.inspection.guards import Guard
from tests.fronts.web.dashboard.clusters import APPLICATION, MARKUP, Cart
from tests.fronts.web.dashboard.pages import Page
from tests.fronts.web.dashboard.shop import ODD_KEY, Basket, Order, fill
from tests.sim.rings import until

once = simulated(seeds=[0])


@pytest.fixture(autouse=True)
def _templates():
    compiled_templates()  # a thread would compile them, while virtual time runs on


async def shop(sim, **options):
    front = await sim.start("front")
    options |= {"seeds": [front.address], "entities": [Order, Basket]}
    host = await sim.start("host", store="app.db", **options)
    await until(lambda: front._runtime.router.placement.kinds)
    await fill(host)
    return Page(front), host


@once
async def test_an_operator_sees_all_of_an_entity(sim):
    page, host = await shop(sim)
    order = host.entity(Order, "stuck")
    await trio.sleep(100)  # the pauses between the tries of its post are long by now
    async with order.subscribe(Order.status) as statuses:
        await anext(aiter(statuses))
        cards = await page.cards(key="stuck")
    assert "running Ownerhost ClassOrder Watchersstatus: 1" in cards["entity"]
    assert 'status"open"' in cards["state"]
    assert "4111" not in cards["state"]
    assert f"retrying ValueError: private currency {MARKUP}" in cards["posts"]
    assert re.search("ship private parcel .* in ship await trio", cards["tasks"])
    assert "private nudge" in cards["reminders"]
    assert "pay() to stuck" in (await page.cards())["posts"]
    assert "No failed posts" in (await page.cards(key="order-01"))["posts"]

    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(host.entity(Order, "order-02").call, Order.hang)
        await trio.sleep(1)
        cards = await page.cards(key="order-02")
        nursery.cancel_scope.cancel()
    assert "in hang await trio.sleep_forever()" in cards["handling"]
    assert "2 \N{MULTIPLICATION SIGN} callhang" in cards["mailbox"]

    await host.entity(Basket, "b").call(Basket.add, "tea")
    cards = await page.cards(entities="baskets", key="b")
    assert 'items["tea"]' in cards["state"]
    assert "private timer" in cards["timers"]
    assert "No tasks" in (await page.cards(entities="baskets"))["tasks"]
    await sim.crash("host")


@pytest.mark.parametrize("store", ["app.db", None])
@once
async def test_a_typed_state_is_shown(sim, store):
    class Room(StatefulEntity[dict[str, int]], kind="rooms"):
        @call
        def score(self, exits=False):
            self.state["ann"] = 3
            if exits:
                self.exit()

    front = await sim.start("front")
    host = await sim.start("host", store=store, seeds=[front.address], entities=[Room])
    await until(lambda: front._runtime.router.placement.kinds)
    for exits, text in (False, "ann3"), (True, "ann3" if store else "does not run"):
        await host.entity(Room, "k").call(Room.score, exits)
        await trio.sleep(1)
        assert text in (await Page(front).cards(entities="rooms", key="k"))["state"]


@once
async def test_odd_rows_and_keys_are_shown_and_start_nothing(sim):
    page, _ = await shop(sim)
    for key, texts in {
        "order-01": ['as it is stored status"paid"'],
        "nobody": ["nothing is stored"],
        "broken": ["It cannot be loaded", "damaged"],
        "misfit": ["It cannot be loaded", "lines"],
        "newer": ["It cannot be loaded"],
        "huge": ["(200,000 characters)"],
        ODD_KEY: [MARKUP, r"\u001b[2J\u202e"],
    }.items():
        state = (await page.cards(key=key))["state"]
        assert [text for text in texts if text not in state] == []
        assert len(state) < 30_000
    assert "has the character" in (await page.cards(prefix="a\0"))["entity"]
    assert "more than 128 bytes" in (await page.cards(key="k" * 200))["entity"]
    assert (await page.client.get("/ui?entities=a/b")).status_code == 400
    assert "hosts for baskets, orders" in (await page.cards(entities="ordres"))["keys"]
    assert "Nothing is stored yet" in (await page.cards(entities="baskets"))["keys"]

    first, second = await page.html(), await page.html(after="order-14")
    assert "after=order-14" in first
    assert 'rel="next"' not in second
    assert (first + second).count('title="revision ') == 36
    assert (await page.html(prefix="order-2")).count('title="revision ') == 10
    assert "not running" in (await page.cards(prefix="order-01"))["entity"]


@once
async def test_only_operators_cause_requests_and_guards_refuse_them(sim):
    guard = Guard(lambda _: False)
    page, _ = await shop(sim, middleware=[guard])
    guard.seen.clear()
    for choices in ({}, {"key": "stuck"}, {"prefix": "s"}):
        html = await page.html(headers={}, **choices)
        assert "private" not in html
        assert ("stuck" in html) == ("key" in choices)
    assert "Ownerhost" in (await page.cards(headers={}, key="stuck"))["entity"]
    assert [m for m in guard.seen if m.event.startswith("inspect:")] == []

    for guard.rule in (
        lambda message: message.actor == "orders",
        lambda message: message.actor.startswith("orders/"),
        lambda message: message.actor == "orders/stuck",
    ):
        await trio.sleep(2)  # for the next snapshot
        cards = await page.cards(prefix="stuck")
        assert [*cards] == ["keys", "entity", "posts"]
        for text in (*cards.values(), (await page.cards())["posts"]):
            assert "/ui may not use" in text


@once
async def test_a_host_forbids_values(sim):
    page, host = await shop(sim, config=Config(show_values=False))
    await host.entity(Basket, "b").call(Basket.add, "private tea")
    for kind, key in (("orders", "stuck"), ("orders", "order-01"), ("baskets", "b")):
        cards = await page.cards(entities=kind, key=key)
        assert re.fullmatch("State Not shown: .*show_values.*", cards["state"])
        assert "private" not in cards.get("timers", "")


@once
async def test_each_part_says_why_it_is_missing(sim, monkeypatch):
    page, _ = await shop(sim)
    with monkeypatch.context() as patch:
        patch.delitem(OPERATIONS, "failed_posts")
        cards = await page.cards(key="order-01")
    assert "host runs an earlier release" in cards["posts"]
    assert "paid" in cards["state"]

    sim.store("app.db").down(silent=True)
    cards = await page.cards(key="order-02")
    assert "the store does not answer" in cards["state"]
    assert "No failed posts" not in cards["posts"]
    sim.store("app.db").up()

    await sim.crash("host", silent=True)
    assert "state" not in await page.cards(key="order-03")
    other = Page(await sim.start("other", store="app.db"))
    cards = await other.cards(key="order-04")
    assert "Ownernone Revision1" in cards["entity"]
    assert 'status"*****' in cards["state"]  # only the class knows its secrets
    assert "order-00" in cards["keys"]


@once
async def test_a_kind_without_a_store_has_a_page(sim):
    host = await sim.start("host", **APPLICATION)
    await host.ref(Cart, "cart", key="k").call(Cart.check_out, "card")
    cards = await Page(host).cards(entities="cart", prefix="k")
    assert "Mailbox k host 0" in cards["keys"]
    assert "pay card" in cards["tasks"]
    assert "No failed posts" in cards["posts"]


def test_a_value_in_lines_is_the_same_json():
    random = Random(0)

    def value(depth):
        items = [value(depth - 1) for _ in range(random.randrange(4) if depth else 0)]
        named = {f'"{n}\n': item for n, item in enumerate(items)}
        return random.choice([items, items, named, named, None, "ü," * 35 * depth])

    for each in (value(4) for _ in range(100)):
        assert json.loads(as_json(each)) == each
