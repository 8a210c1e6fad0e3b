"""The pages say what is there: entities without a store, and figures that looking leaves alone."""

from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from unittest.mock import Mock

import pytest
import trio
from playwright.sync_api import expect

from clusterkit import Entity, GenServer, StatefulEntity, call, cast, web
from clusterkit.errors import ClusterError
from clusterkit.node.overview.overview import overview_of
from clusterkit.runtime.process import waiting_messages
from clusterkit.runtime.process.concurrent_handlers import ConcurrentHandlers
from clusterkit.testing import simulated
from clusterkit.web.dashboard import kind_page
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.inspection.guards import Guard
from tests.fronts.web.dashboard.browsing import unlock
from tests.fronts.web.dashboard.clusters import MARKUP, SECRET, in_thread, serving
from tests.fronts.web.dashboard.pages import Page
from tests.integration.nodes import PATIENT, running
from tests.sim.rings import until

once = simulated(seeds=[0])


@pytest.fixture(autouse=True)
def _templates():
    compiled_templates()  # a thread would compile them, while virtual time runs on


class Hanging(GenServer):
    @cast
    async def hang(self):
        await trio.sleep_forever()

    @call(concurrent=2)
    async def hang_beside(self):
        await trio.sleep_forever()

    @call
    def ping(self):
        pass


class Line(Entity, Hanging, kind="lines"):
    pass


class Room(StatefulEntity[dict[str, int]], Hanging, kind="rooms"):
    @call
    def score(self, points):
        self.state["ann"] = points
        if points < 0:
            raise ValueError("a bug")


@asynccontextmanager
async def without_store():
    released = trio.Event()

    class Line(Entity, kind="lines"):
        @cast
        async def hang(self):
            await released.wait()

    async with (
        running("a", entities=[Line, Room], config=PATIENT) as host,
        running("b", seeds=[host.address], config=PATIENT) as front,
        serving(web.app(front, operator_secret=SECRET)) as url,
    ):
        for key in ("crashed", MARKUP):
            await host.entity(Room, key).call(Room.score, 3)
        with suppress(ClusterError):
            await host.entity(Room, "crashed").call(Room.score, -1)
        for _ in range(4):
            await host.entity(Line, "hung").cast(Line.hang)
        yield url
        released.set()


def test_an_operator_finds_entities_and_a_kept_state_without_a_store(page):
    with in_thread(without_store()) as (url, _):
        page.goto(f"{url}/ui?entities=rooms")
        unlock(page)
        keys = page.locator("#keys tbody bdi")
        expect(keys).to_have_text([MARKUP, "crashed"])
        assert page.locator(".injected").count() == 0
        page.fill("#prefix", "cr")
        expect(keys).to_have_text(["crashed"])
        keys.click()
        expect(page.locator("#state [data-key=ann] pre")).to_have_text("3")
        expect(page.locator("#entity")).to_contain_text("not running")

        page.click("#sections >> text=lines")
        page.click("#keys >> text=hung")
        expect(page.locator("#mailbox small")).to_contain_text("3")
        expect(page.locator("#keys td.number")).to_have_text("3")

        page.click("text=← Cluster")
        expect(page.locator("#actors [data-key='lines/*@a'] td").nth(1)).to_have_text(
            "3"
        )
        row = page.locator("#actors [data-key='rooms/*@a'] td")
        expect(row.nth(4)).to_have_text("\N{EN DASH}")  # busy, after all these requests
        page.select_option("#kind", "rooms")
        page.fill("#key", "nobody")
        expect(page.locator("#owner")).to_have_text("rooms/nobody belongs to a.")


def test_no_buttons_cover_figures_on_a_laptop(page, replay):
    first, *others = replay.current.members
    long = {"name": "notification_dispatcher", "type": "NotificationDispatcher"}
    actors = [replace(first.report.actors[0], **long), *first.report.actors]
    report = replace(first.report, actors=actors)
    member = replace(first, name="shop-production-1", report=report)
    replay.current = replace(replay.current, members=(member, *others))
    with in_thread(serving(replay.app)) as (url, _):
        page.goto(f"{url}/ui")
        unlock(page)
        expect(page.locator("#members button").first).to_be_visible()
        for width in (1024, 1280, 1440, 1536):
            page.set_viewport_size({"width": width, "height": 800})
            hidden = page.locator(".scroll:has(button)").evaluate_all(
                "all => all.map((e) => e.scrollWidth - e.clientWidth)"
            )
            assert (width, set(hidden)) == (width, {0})


@pytest.mark.parametrize("store", ["app.db", None])
@pytest.mark.parametrize("cls", [Line, Room])
@once
async def test_looking_at_a_hung_entity_changes_none_of_its_figures(sim, cls, store):
    host = await sim.start("host", store=store, entities={"x": cls})
    page, overview = Page(host), overview_of(host)
    for _ in range(4):
        await host.ref(cls, "x", key="k").cast(Hanging.hang)

    async def look():
        while True:
            await page.cards(entities="x", key="k")
            await trio.sleep(0.1)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(look)
        await trio.sleep(60)  # a save may be due by now
        for _ in range(30):
            await trio.sleep(0.13)
            assert host.statistics().entities[0].mailbox == 3
            report = (await overview.snapshot()).members[0].report
            (row,) = report.actors
            assert (row.mailbox, row.busy, row.handler_time) == (3, 1.0, None)
            assert report.busiest_entities[0].mailbox == 3
        nursery.cancel_scope.cancel()
    cards = await page.cards(entities="x", key="k")
    assert "3 \N{MULTIPLICATION SIGN} casthang" in cards["mailbox"]
    assert "k host 3" in cards["keys"]
    await sim.crash("host")


@once
async def test_calls_that_wait_for_a_concurrent_handler_are_in_the_mailbox(sim):
    host = await sim.start("host", entities=[Line], actors={"plain": Hanging})
    async with trio.open_nursery() as nursery:
        for ref in [host.entity(Line, "k"), host.ref(Hanging, "plain")] * 4:
            nursery.start_soon(ref.call, Hanging.hang_beside)
        await trio.sleep(1)
        cards = await Page(host).cards(entities="lines", key="k")
        report = (await overview_of(host).snapshot()).members[0].report
        nursery.cancel_scope.cancel()
    assert "2 \N{MULTIPLICATION SIGN} callhang_beside" in cards["mailbox"]
    assert {a.name: a.mailbox for a in report.actors} == {"lines/*": 2, "plain": 2}
    await sim.crash("host")


class Busy(Hanging):
    @cast(concurrent=2)
    async def share(self):
        await trio.sleep_forever()


@pytest.mark.parametrize(
    ("event", "waiting"), [("hang", 1000), ("share", 999), ("tell", 1000)]
)
@once
async def test_a_count_does_not_walk_the_queue(sim, monkeypatch, event, waiting):
    host = await sim.start("host", actors={"w": Busy})
    process = host._runtime.local("w")
    await host.cast("w", "hang" if event == "tell" else event)
    for _ in range(1000):
        if event == "tell":
            process.tell("news")
        else:
            await host.cast("w", event)
    await trio.sleep(1)
    examined = Mock(wraps=waiting_messages._is_message)
    monkeypatch.setattr(waiting_messages, "_is_message", examined)
    monkeypatch.delattr(ConcurrentHandlers, "backlog")
    assert host.statistics().actors[-1].mailbox == waiting
    assert examined.call_count < 100
    monkeypatch.undo()
    await sim.crash("host")


@once
async def test_the_keys_in_memory_are_searched_guarded_and_say_what_is_missing(sim):
    guard = Guard(lambda _: False)
    options = {"entities": [Line], "middleware": [guard]}
    a = await sim.start("a", **options)
    await sim.start("b", seeds=[a.address], **options)
    await until(lambda: len(kind_page.hosts_of_kinds(a).get("lines", ())) == 2)

    async def keys(**choices):
        await trio.sleep(2)  # for the next snapshot
        return (await page.cards(entities="lines", **choices))["keys"]

    page = Page(a)
    assert "No entity is in memory" in await keys()
    for n in range(30):
        await a.entity(Line, f"k{n:02}").call(Line.ping)
    first = await keys()
    assert ("k19" in first, "k20" in first) == (True, False)
    assert "The hosts have 30 entities" in first
    found = await keys(prefix="k2")
    assert (found.count("k2"), "The hosts have" in found) == (10, False)
    assert "No key in memory begins like this" in await keys(prefix="z")

    guard.rule = lambda message: message.actor == "lines/k05"
    refused = await keys()
    assert "/ui may not use" in refused
    assert "k04" not in refused

    guard.rule = lambda _: False
    await sim.crash("b", silent=True)
    assert "The entities of b are missing" in await keys()
