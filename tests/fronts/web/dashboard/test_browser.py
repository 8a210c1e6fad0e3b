"""The dashboard in a real Chromium."""

import os
import re
from contextlib import asynccontextmanager
from dataclasses import replace
from urllib.parse import urlencode

import pytest
from playwright.sync_api import expect
from starlette.applications import Starlette
from starlette.routing import Mount

from clusterkit import Limit, web
from clusterkit.node.overview.snapshot import Crash, HostWaitRow
from clusterkit.web.dashboard import stream
from tests.durable.inspection import imports
from tests.durable.limits.queues import enqueue, queue
from tests.fronts.web.dashboard import checkout
from tests.fronts.web.dashboard.batch import BATCH, STEP, Batches
from tests.fronts.web.dashboard.browsing import fits, unlock
from tests.fronts.web.dashboard.clusters import (
    APPLICATION,
    MARKUP,
    SECRET,
    Replay,
    demo,
    in_thread,
    serving,
    simulated_scene,
)
from tests.fronts.web.dashboard.login_proxy import LOGIN, LoginProxy
from tests.fronts.web.dashboard.shop import ODD_KEY, real_shop
from tests.integration.nodes import PATIENT, running
from tests.waiting import until


def advance(page, call, replay, **changes):
    call(lambda: replay.advance(**changes))
    number = str(replay.current.number)
    expect(page.locator("#summary")).to_have_attribute("data-number", number)


def test_three_nodes_under_a_prefix_with_markup_as_text(page, replay):
    outer = Starlette(routes=[Mount("/a/b", replay.app)])
    with in_thread(serving(outer)) as (url, call):
        page.goto(f"{url}/a/b/ui/")
        expect(page.locator("#members [data-key=n002]")).to_contain_text("dead")
        expect(page.locator("#supervision li li").first).to_contain_text("worker")
        expect(page.locator(".matrix")).to_contain_text("B/s")
        assert "private" not in page.content()
        unlock(page)
        expect(page.locator("#crashes")).to_contain_text(f"private error {MARKUP}")
        expect(page.locator("#crashes")).to_contain_text(f"private key {MARKUP}")
        expect(page.locator("#tasks th[scope]")).to_contain_text(
            f"private key {MARKUP}"
        )
        expect(page.locator("#tasks td").first).to_contain_text("pay private task")
        page.fill("#key", MARKUP)
        expect(page.locator("#owner")).to_contain_text(f"{MARKUP} belongs to n00")

        first, *others = replay.current.members
        actors = [replace(a, name=MARKUP, type=MARKUP) for a in first.report.actors]
        report = replace(first.report, actors=actors)
        odd = replace(first, name=MARKUP, status=MARKUP, why=(MARKUP,), report=report)
        advance(page, call, replay, ring=MARKUP, members=(odd, *others))
        expect(page.locator("#actors")).to_contain_text(MARKUP)
        assert page.locator(".injected").count() == 0
        assert fits(page, 400)
        assert page.context.storage_state() == {"cookies": [], "origins": []}


def test_a_mounted_page_is_locked_until_an_operator_unlocks_it(page):
    @asynccontextmanager
    async def site():
        async with running("billing") as node:
            pages = web.app(node, operator_secret=SECRET)
            async with serving(Starlette(routes=[Mount("/cluster", pages)])) as url:
                yield url, pages.state.gate.refused

    with in_thread(site()) as ((url, refused), _):
        page.goto(f"{url}/cluster/?filter=bill")
        expect(page.locator("#status")).to_have_text("Locked")
        unlock(page, "not the operators' secret")
        expect(page.locator("#sign-in [role=alert]")).to_contain_text("Failed")
        page.keyboard.press("Escape")
        assert "billing" not in page.content()

        unlock(page)
        expect(page.locator("#members")).to_contain_text("billing")
        expect(page.locator("#sections")).to_contain_text("Members")
        expect(page.locator("#filter")).to_have_value("bill")
        expect(page.locator("#status")).to_have_text("Polling")
        summary = page.locator("#summary")
        shown = summary.get_attribute("data-number")
        expect(summary).not_to_have_attribute("data-number", shown, timeout=60_000)

        page.locator("#unlock").click()
        expect(page.locator("#status")).to_have_text("Locked")
        assert "billing" not in page.content()
        assert refused == {"/ui/operator": 1}


def test_a_waiting_host_comes_and_goes_above_all_else(page, replay):
    members = first, *others = replay.current.members
    wait = HostWaitRow(
        host="c@far:7022", peer="a@near:7022", kinds=("x",), cause="tls", reason=MARKUP
    )
    waiting = replace(first, report=replace(first.report, waits=(wait,)))
    with in_thread(serving(replay.app)) as (url, call):
        page.goto(f"{url}/ui")
        advance(page, call, replay, members=(waiting, *others))
        notice = page.locator("main > #waits:first-child")
        expect(notice).to_contain_text("c waits for a,")
        expect(notice).to_be_in_viewport()
        unlock(page)
        expect(notice).to_contain_text(MARKUP)
        assert page.locator(".injected").count() == 0
        assert fits(page, 400)
        advance(page, call, replay, members=members)
        expect(notice).to_have_count(0)


def test_an_operator_goes_to_an_entity_and_back_behind_a_login(page, tmp_path):
    shop = real_shop(tmp_path / "app.db", lambda app: LoginProxy(app, "basic"))
    with in_thread(shop) as (url, _):
        page.goto(f"{url.replace('://', f'://{LOGIN}@')}/behind/ui")
        unlock(page)
        expect(page.locator("#unlock")).to_have_text("Lock")
        page.click("#actors >> text=orders/*")
        page.click("#posts a")
        expect(page.locator("#state")).to_contain_text("private note")
        expect(page).to_have_title("orders · a · clusterkit")
        page.click("#keys [rel=next]")
        expect(page.locator("#keys [aria-current]")).to_contain_text("stuck")

        page.keyboard.press("/")
        page.keyboard.insert_text("a/")
        expect(page.locator("#keys tbody tr")).to_have_count(1)
        expect(page.locator("#state")).to_contain_text("nothing is stored")
        assert fits(page, 360)
        page.click("#keys tbody a")
        expect(page.locator("#entity")).to_have_attribute("data-key", ODD_KEY)
        expect(page.locator("#entity")).to_be_in_viewport()
        expect(page.locator("#state")).to_contain_text(MARKUP)
        assert page.locator(".injected").count() == 0
        assert fits(page, 360)

        page.click("text=← Cluster")
        expect(page.locator("#crashes")).to_contain_text("orders/stuck")
        expect(page.locator("#members")).to_be_visible()
        page.go_back()
        expect(page.locator("#prefix")).to_have_value("a/")
        expect(page.locator("#state")).to_contain_text(MARKUP)
        page.click("#unlock")
        expect(page.locator("#entity")).to_contain_text("Only operators see")
        assert "private" not in page.content()


# Where the characters of a line stand, except those that are read from the right.
PLACES = """element => {
  element.style.whiteSpace = "nowrap";
  const places = [], range = new Range();
  const walker = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    if (walker.currentNode.data.endsWith(" ago")) continue; // it floats
    for (const letter of walker.currentNode.data.matchAll(/[!-~\\xd7]/g)) {
      range.setStart(walker.currentNode, letter.index);
      range.setEnd(walker.currentNode, letter.index + 1);
      places.push(range.getBoundingClientRect().left);
    }
  }
  return places;
}"""


@pytest.mark.parametrize("name", ["\u2069\u202eabc\u2067", "\u05d0\u05d1"])
def test_no_name_reorders_the_text_around_it(page, replay, name):
    first, *others = replay.current.members
    crash = Crash(actor=name, event=name, error=name, traceback="", age=0)
    actor = replace(first.report.actors[0], type=name, entities=5, crash=crash)
    report = replace(first.report, actors=(actor,))
    replay.advance(members=(replace(first, report=report), *others))
    with in_thread(serving(replay.app)) as (url, _):
        page.goto(f"{url}/ui?{urlencode({'key': name, 'node': first.name})}")
        unlock(page)
        expect(page.locator("#crashes")).to_contain_text("():")
        for line in ("#owner", "#actors tbody th", "#crashes summary"):
            places = page.locator(line).evaluate(PLACES)
            assert places == sorted(places), line
        expect(page.locator("#key")).to_have_value(name)


def test_an_update_keeps_focus_text_details_and_scroll(page, replay):
    with in_thread(serving(replay.app)) as (url, call):
        page.goto(f"{url}/ui")
        assert fits(page, 400)
        unlock(page)
        crash = page.locator("#crashes [data-key='worker@n001']")
        crash.locator("summary:has-text('private')").press("Enter")
        crash.locator("pre").evaluate("e => e.scrollLeft = 40")
        page.fill("#key", "ac")
        page.keyboard.press("ArrowLeft")
        expect(page.locator("#owner")).to_contain_text("ac belongs")
        advance(page, call, replay)
        page.keyboard.type("b")
        expect(page.locator("#owner")).to_contain_text("abc belongs")

        link = page.locator("#members [data-key=n001] a")
        link.focus()
        advance(page, call, replay, members=replay.current.members[::-1])
        expect(link).to_be_focused()
        assert crash.locator("pre").evaluate("e => e.scrollLeft") == 40
        expect(crash).to_have_attribute("open", "")

        top = page.evaluate("scrollTo(0, 900), scrollY")
        size = page.locator("*").count()
        for _ in range(5):
            advance(page, call, replay)
        assert (page.evaluate("scrollY"), page.locator("*").count()) == (top, size)


@pytest.mark.timeout(600)
def test_more_nodes_than_the_page_lists(page):
    count = 200 if os.environ.get("CLUSTERKIT_TEST_CROWD") else 60
    snapshot, ring = simulated_scene(count)
    with in_thread(serving(Replay(snapshot, ring).app)) as (url, _):
        page.goto(f"{url}/ui?key=alice")
        expect(page.locator("#summary")).to_contain_text(f"{count - 1} of {count}")
        expect(page.locator("#owner b")).to_have_text(ring.find("alice").id)
        members = page.locator("#members tbody tr")
        expect(members.first).to_contain_text("dead")
        expect(page.locator(".map")).to_be_visible()
        assert page.locator("*").count() < 4000
        assert fits(page, 400)
        page.keyboard.type("/n057")
        expect(members).to_have_count(1)
        members.locator("a").press("Enter")
        page.fill("#filter", "")
        expect(members).to_have_count(50)
        expect(page.locator("#actors .node")).to_have_text(["n057", "n057"])


def test_an_operator_acts_on_another_node_after_a_confirmation(page):
    @asynccontextmanager
    async def cluster():
        async with (
            running("a") as a,
            running("b", **APPLICATION) as b,
            running("c") as c,
        ):
            await a.meet(c.address)
            await a.meet(b.address)
            async with serving(web.app(a, operator_secret=SECRET)) as url:
                yield url, a, b

    def act(label, outcome="done"):
        page.get_by_role("button", name=label, exact=True).press("Enter")
        page.locator("#yes").press("Enter")
        expect(page.locator("#done")).to_contain_text(f"{label}: {outcome}")

    with in_thread(cluster()) as ((url, a, b), call):
        page.goto(f"{url}/ui")
        page.fill("#key", "alice")
        page.select_option("#kind", "cart")
        expect(page.locator("#owner")).to_have_text("cart/alice belongs to b.")
        unlock(page, "wrong")
        expect(page.locator("#sign-in")).to_contain_text("not the operators' secret")
        assert page.locator("[data-action]").count() == 0
        page.fill("#secret", SECRET)
        page.keyboard.press("Enter")
        page.get_by_role("button", name="Drain b").press("Enter")
        page.keyboard.press("Enter")  # Close has the focus
        for verb in ("Pause", "Resume", "Restart"):
            act(f"{verb} worker on b")
        assert b.phase == "running"
        act("Drain b", "begun")
        call(until, lambda: b.phase != "running")
        act("Remove c")
        call(until, lambda: "c" not in a.ring)
        page.click("#unlock")
        expect(page.locator("[data-action]")).to_have_count(0)


@pytest.mark.parametrize("way", ["basic", "sets", "strips"])
def test_an_operator_acts_behind_a_login_proxy(page, way):
    @asynccontextmanager
    async def site():
        async with running("a", **APPLICATION) as a:
            proxy = LoginProxy(web.app(a, operator_secret=SECRET, public=True), way)
            async with serving(proxy) as url:
                yield url, proxy

    with in_thread(site()) as ((url, proxy), _):
        page.goto(url.replace("//", f"//{LOGIN}@") + "/behind/")
        expect(page.locator("#status")).to_have_text("Live")
        page.fill("#key", "alice")
        expect(page.locator("#owner")).to_contain_text("alice belongs to a")
        unlock(page, "wrong")
        expect(page.locator("#sign-in")).to_contain_text("not the operators' secret")
        page.fill("#secret", SECRET)
        page.keyboard.press("Enter")
        page.get_by_role("button", name="Pause worker on a").press("Enter")
        page.locator("#yes").press("Enter")
        expect(page.locator("#actors")).to_contain_text("paused")
        assert page.url.endswith("/behind/ui?key=alice")
        proxy.has_session = False
        expect(page.locator("#notice")).to_contain_text("log in again")


def open_tabs(page, urls):
    tabs = [page, *(page.context.new_page() for _ in urls[1:])]
    for tab, url in zip(tabs, urls, strict=True):
        tab.goto(url)
    return tabs


def advance_all(tabs, call, replay):
    call(replay.advance)
    number = str(replay.current.number)
    for tab in tabs:
        expect(tab.locator("#summary")).to_have_attribute("data-number", number)


@pytest.mark.timeout(300)
def test_eight_tabs_share_one_stream_and_outlive_the_tab_that_has_it(page, replay):
    with in_thread(serving(replay.app)) as (url, call):
        tabs = open_tabs(page, [f"{url}/ui"] * 8)
        for leave in (lambda tab: tab.close(), lambda tab: tab.click("#freeze")):
            advance_all(tabs, call, replay)
            leave(tabs.pop())
        unlock(page)
        expect(page.locator("#crashes")).to_contain_text("private error")
        advance_all(tabs, call, replay)
        for tab in tabs:
            expect(tab.locator("#status")).to_have_text("Live")
        call(until, lambda: replay.dashboard.streams.open == 1)


@pytest.mark.timeout(300)
def test_tabs_of_different_nodes_behind_one_host_have_one_stream(page, replay):
    outer = Starlette(routes=[Mount("/{node}", replay.app)])
    with in_thread(serving(outer)) as (url, call):
        tabs = open_tabs(page, [f"{url}/n{n}/ui" for n in range(3)])
        advance_all(tabs, call, replay)
        call(until, lambda: replay.dashboard.streams.open == 1)


def test_behind_a_proxy_that_buffers_the_page_polls_and_says_so(page, replay):
    async def proxy(scope, receive, send):
        async def hold(_):
            pass

        is_stream = scope.get("path") == "/ui/events"
        await replay.app(scope, receive, hold if is_stream else send)

    with in_thread(serving(proxy)) as (url, call):
        page.goto(f"{url}/ui")
        expect(page.locator("#notice")).to_contain_text("proxy")
        advance(page, call, replay)
        call(until, lambda: replay.dashboard.streams.open == 0)


def test_a_stale_picture_is_marked_until_the_page_has_reconnected(
    page, replay, monkeypatch
):
    monkeypatch.setattr(stream, "MAX_EVENTS", 1)
    with in_thread(serving(replay.app)) as (url, call):
        page.goto(f"{url}/ui")
        for _ in range(3):  # each in a stream of its own
            advance(page, call, replay)
        page.route("**/ui/*", lambda route: route.abort())
        call(replay.advance)
        expect(page.locator("#notice")).to_contain_text("the node does not answer")
        expect(page.locator("#status")).to_have_text("Stale")
        page.unroute("**/ui/*")
        expect(page.locator("#status")).to_have_text("Live")
        page.click("#freeze")
        call(until, lambda: replay.dashboard.streams.open == 0)
        monkeypatch.setattr(stream, "MAX_PAGES", 0)
        page.click("#freeze")
        expect(page.locator("#notice")).to_contain_text("too many open pages")


@pytest.mark.timeout(300)
def test_in_the_demo_a_node_dies_and_comes_back(page):
    with demo() as (url, secret):
        page.goto(url)
        unlock(page, secret)
        state = page.locator("#members [data-key=bar] .pill").first
        expect(state).to_have_text("dead", timeout=120_000)
        expect(state).to_have_text("alive", timeout=120_000)
        expect(page.locator("#crashes")).to_contain_text("KeyError: 'unicorn'")


@pytest.mark.timeout(300)
def test_from_the_progress_of_a_saga_to_the_stuck_child_of_an_item(page, tmp_path):
    @asynccontextmanager
    async def cluster():
        classes = [imports.Import, imports.Sheet]
        async with (
            running(
                "a", entities=classes, config=PATIENT, store=tmp_path / "app.db"
            ) as node,
            serving(web.app(node, operator_secret=SECRET)) as url,
        ):
            await imports.submit(node, MARKUP, n40="bug of the child")
            yield url

    counts = f"{MARKUP}: 12 of 2,000 done, 30 in progress, 1 of them failing"
    with in_thread(cluster()) as (url, _):
        page.goto(f"{url}/ui")
        unlock(page)
        group = page.locator("#task_groups tr", has_text=counts)
        group.get_by_role("link", name="import/a", exact=True).click()
        steps = page.locator("[id^=steps_]", has_text=counts)
        steps.locator("li", has_text="child stuck").wait_for()
        steps.get_by_role("link", name="Timeline").click()
        page.locator(".pinned tr", has_text="child stuck").wait_for()
        expect(page.locator("#each")).to_contain_text(counts)
        expect(page.locator("#each progress")).to_have_attribute("value", "12")
        assert page.locator(".injected").count() == 0
        assert fits(page, 400)
        page.locator("#each").get_by_role("link", name=f"{MARKUP}/40").click()
        expect(page.locator(".bars tr:not(.result)")).to_have_count(2)
        page.locator("#each").get_by_role("link", name="sheet/a/40").click()
        expect(page.locator("#timeline")).to_contain_text("NameError: private typo")


def test_by_keyboard_from_a_group_to_timelines_and_to_its_repair(page, tmp_path):
    batches = Batches()

    @asynccontextmanager
    async def cluster():
        async with (
            running(
                "a", entities=batches.classes, config=PATIENT, store=tmp_path / "app.db"
            ) as node,
            serving(web.app(node, operator_secret=SECRET)) as url,
        ):
            await batches.submit(node, 60)
            yield url

    def choose(name, within=page):
        within.locator("a, button", has_text=name).first.press("Enter")

    def group(*texts):
        rows = page.locator("#task_groups tr", has_text="60 tasks")
        return rows.filter(has_text=re.compile(".*".join(texts), re.DOTALL))

    def is_second_batch(request):
        return len(request.post_data_json.get("tasks", ())) == 10

    bars, timeline = page.locator(".bars tr:not(.result)"), page.locator("#timeline")
    with in_thread(cluster()) as (url, _):
        page.goto(f"{url}/ui")
        unlock(page)
        choose("60 tasks", group("retrying"))
        choose("Next tasks")
        expect(page.locator("#group_tasks > .scroll tbody tr")).to_have_count(10)
        choose("read", page.locator("#group_tasks > .scroll"))
        expect(bars).to_contain_text(["fetch", STEP])
        expect(bars.locator(".failure")).to_be_visible()
        expect(page.locator("#main")).to_be_focused()
        assert page.locator(".injected").count() == 0
        assert fits(page, 400)
        choose(BATCH, timeline)
        choose("Steps 11 to 20")
        expect(bars.locator(".child")).to_have_count(10)
        choose("document/", bars)
        expect(timeline).to_contain_text("Timeline of read")
        page.keyboard.type("/fetch")
        expect(bars).to_have_count(1)

        batches.is_broken, held = False, []
        choose("Cluster")
        choose("Retry all", group("retrying"))
        page.route(
            "**/ui/tasks",
            lambda r: held.append(r) if is_second_batch(r.request) else r.fallback(),
        )
        page.press("#yes", "Enter")
        expect(page.locator("#progress progress")).to_have_attribute("value", "50")
        while not held:
            page.evaluate("0")  # lets Playwright call the handler
        held.pop().fallback()
        expect(page.locator("#done")).to_contain_text("60 retried")

        cancel = group("waiting", "rest").locator("[data-action=cancel]")
        cancel.evaluate("button => { button.dataset.count = 59; button.click(); }")
        page.press("#yes", "Enter")
        expect(page.locator("#confirm")).to_contain_text("now has 60 tasks")
        page.press("#yes", "Enter")
        while not held:
            page.evaluate("0")
        held.pop().abort()
        expect(page.locator("#confirm")).to_contain_text("the node does not answer")
        expect(page.locator("#progress")).to_contain_text("50 cancelled")
        page.unroute("**/ui/tasks")
        page.press("#yes", "Enter")
        expect(page.locator("#done")).to_contain_text("10 cancelled")
        expect(page.locator("#task_groups")).to_have_count(0)


def test_an_operator_reads_retries_and_cancels_one_saga(page, tmp_path):
    @asynccontextmanager
    async def cluster():
        options = {"entities": checkout.CLASSES, "store": tmp_path / "app.db"}
        async with (
            running("a", config=PATIENT, **options) as node,
            serving(web.app(node, operator_secret=SECRET)) as url,
        ):
            await checkout.buy(node, checkout.FAILING)
            yield url

    timeline = page.locator("#timeline")
    with in_thread(cluster()) as (url, _):
        page.goto(f"{url}/ui")
        unlock(page)
        page.locator("#tasks tr", has_text="retrying").locator(
            "[href*='task=']"
        ).click()
        expect(page.locator("#now")).to_contain_text("1 failed try")
        expect(timeline.locator(".fields")).to_contain_text("</pre><img src=x")
        expect(timeline.locator(".result").first).to_contain_text("R-17")
        assert page.locator(".injected").count() == 0
        assert "sesame" not in page.content()
        assert fits(page, 400)
        for action, explanation, result in (
            ("retry", "It tries again now", "2 failed tries"),
            ("cancel", "no step is undone", "An ended task keeps"),
        ):
            timeline.locator(f"[data-action={action}]").click()
            expect(page.locator("[data-for]:visible")).to_contain_text(explanation)
            page.click("#yes")
            expect(timeline).to_contain_text(result)
        expect(timeline.locator("button")).to_have_count(0)


def test_a_node_without_a_store_shows_the_limits_of_a_host(page, tmp_path, monkeypatch):
    monkeypatch.setattr("clusterkit.sagas.limits.poller.POLL", 0.2)
    limits = {
        "m": Limit(MARKUP, per_host=1),
        "s": Limit("smtp", concurrency=2, rate=(100, 60), per_key=5),
    }
    saga = queue(lambda key: limits[key[0]]["private"])

    @asynccontextmanager
    async def cluster():
        async with (
            running(
                "a", entities=[saga.cls], config=PATIENT, store=tmp_path / "app.db"
            ) as host,
            running("b", seeds=[host.address]) as front,
            serving(web.app(front)) as url,
        ):
            await enqueue(saga, host, ["m1", *(f"s{n}" for n in range(5))])
            yield url

    with in_thread(cluster()) as (url, _):
        page.goto(f"{url}/ui")
        smtp = re.compile(r"smtp\s+2 of 2\s+3\s+\d+ s\s+100 in 60 s\s+5")
        rows = page.locator("#limits tbody tr")
        expect(rows).to_contain_text(
            [smtp, MARKUP], use_inner_text=True, timeout=60_000
        )
        monkeypatch.setattr("clusterkit.node.overview.snapshot.STALLED_AFTER", 0)
        expect(rows.locator(".bad")).to_contain_text("stalled for", timeout=60_000)
        assert page.locator(".injected").count() == 0
        assert "private" not in page.content()
        assert fits(page, 400)
        page.fill("#filter", "smtp")
        expect(rows).to_have_count(1, timeout=60_000)


def test_an_operator_pauses_and_resumes_on_a_node_without_a_store(
    page, tmp_path, monkeypatch
):
    monkeypatch.setattr("clusterkit.sagas.limits.poller.POLL", 0.2)
    saga = queue(lambda _: Limit("smtp", concurrency=1)[MARKUP])

    @asynccontextmanager
    async def cluster():
        options = {"entities": [saga.cls], "store": tmp_path / "app.db"}
        async with (
            running("a", config=PATIENT, **options) as host,
            running("b", config=PATIENT, seeds=[host.address]) as front,
            serving(web.app(front, operator_secret=SECRET)) as url,
        ):
            await enqueue(saga, host, "xyz")
            await host.pause_limit(Limit("idle%2F"))
            yield url

    def choose(label, key=None):
        page.get_by_role("button", name=label).click()
        expect(page.locator("#limit-key")).to_be_visible(visible=key is not None)
        expect(page.locator("#limit-name")).to_be_hidden()
        if key is not None:
            page.click("#yes")  # without a key, this must not pause the whole limit
            page.fill("#limit-key", key)
        page.click("#yes")
        expect(page.locator("#done")).to_contain_text(label, timeout=60_000)

    pills = page.locator("#limits .pill.warn")
    with in_thread(cluster()) as (url, _):
        page.goto(f"{url}/ui")
        unlock(page)
        choose("Pause a key of the limit smtp", MARKUP)
        choose("Pause the limit smtp")
        expect(pills).to_have_text(["paused", "1 key paused", "paused"], timeout=60_000)
        assert page.locator(".injected").count() == 0
        assert fits(page, 400)
        for what in f"key {MARKUP}", "limit smtp", "limit idle%2F":
            choose(f"Resume the {what}")
        expect(pills).to_have_count(0, timeout=60_000)
        choose("Pause the limit idle%2F")
        page.get_by_role("button", name="Pause a limit by name").click()
        expect(page.locator("#limit-key")).to_be_hidden()
        page.fill("#limit-name", "unused%2F")
        page.click("#yes")
        expect(pills).to_have_count(2, timeout=60_000)
        choose("Resume the limit unused%2F")
        expect(pills).to_have_count(1, timeout=60_000)
        assert fits(page, 400)
