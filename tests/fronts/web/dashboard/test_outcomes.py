"""Each action reports its own outcome under its own name, in a real Chromium."""

import re
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace

import pytest
import trio
from playwright.sync_api import expect

from clusterkit import GenServer, web
from tests.fronts.web.dashboard import checkout
from tests.fronts.web.dashboard.browsing import fits, unlock
from tests.fronts.web.dashboard.clusters import MARKUP, SECRET, in_thread, serving
from tests.fronts.web.dashboard.sleepers import Idler
from tests.integration.nodes import PATIENT, running

PATIENCE = "clusterkit.runtime.process.ordered_restart.PATIENCE"


@contextmanager
def cluster(page, slow="w"):
    """Open the page of `a`. A later `init` of `w` on `b` waits for `go`, and raises `error`."""
    scene = SimpleNamespace(go=trio.Event(), error=None, starts=0)

    class Slow(GenServer):
        intensity = (0, 5.0)

        async def init(self):
            scene.starts += 1
            if scene.starts > len(slow):
                await scene.go.wait()
            if scene.error:
                raise scene.error

    @asynccontextmanager
    async def site():
        actors = dict.fromkeys(slow, Slow) | {"idle": Idler}
        async with (
            running("a", config=PATIENT) as a,
            running("b", config=PATIENT, actors=actors, seeds=[a.address]) as scene.b,
            serving(web.app(a, operator_secret=SECRET)) as url,
        ):
            try:
                yield url
            finally:
                scene.go.set()

    with in_thread(site()) as (url, scene.call):
        page.goto(f"{url}/ui")
        unlock(page)
        yield scene


def choose(page, label):
    page.get_by_role("button", name=label, exact=True).click()


def confirm(page, label):
    choose(page, label)
    page.click("#yes")


def notice(page, label):
    return page.locator("#done p", has_text=f"{label}: ")


@pytest.mark.parametrize(
    ("error", "outcome"),
    [(None, "done"), (OSError(MARKUP), "Failed: w has stopped instead")],
    ids=["done", "failed"],
)
def test_a_slow_action_leaves_other_dialogs_alone(page, error, outcome):
    with cluster(page) as scene:
        confirm(page, "Restart w on b")
        page.keyboard.press("Escape")
        expect(notice(page, "Restart w on b")).to_contain_text("waiting")
        confirm(page, "Pause idle on b")
        expect(notice(page, "Pause idle on b")).to_have_text("Pause idle on b: done")
        choose(page, "Drain b")
        scene.error = error
        scene.call(scene.go.set)
        expect(notice(page, "Restart w on b")).to_contain_text(f"on b: {outcome}")
        expect(page.locator("#yes")).to_be_visible()
        expect(page.locator("#yes")).to_be_enabled()
        expect(page.locator("#confirm [role=alert]")).to_be_empty()
        assert page.locator(".injected").count() == 0
        assert scene.b.phase == "running"
        page.click("#yes")
        expect(notice(page, "Drain b")).to_contain_text("begun")


def test_many_slow_actions_leave_connections_for_pictures_and_other_actions(
    page, monkeypatch
):
    monkeypatch.setattr(PATIENCE, 600)
    with cluster(page, slow="uvwxyz") as scene:
        for name in "uvwxyz":
            confirm(page, f"Restart {name} on b")
            page.keyboard.press("Escape")
        expect(page.locator("#actors .pill")).to_have_text(["restarting"] * 6)
        confirm(page, "Pause idle on b")
        expect(notice(page, "Pause idle on b")).to_contain_text("done")
        expect(notice(page, "Restart u on b")).to_contain_text(
            "Not confirmed: the page waits only for the latest 4 actions"
        )
        scene.call(scene.go.set)
        expect(notice(page, "Restart z on b")).to_contain_text("done")


def test_a_restart_that_goes_on_is_described_truly(page, monkeypatch):
    monkeypatch.setattr(PATIENCE, 0.5)
    row = page.locator("#actors [data-key='w@b']")
    with cluster(page) as scene:
        confirm(page, "Pause w on b")
        expect(row.locator(".pill")).to_have_text("paused")
        confirm(page, "Restart w on b")
        expect(page.locator("#confirm [role=alert]")).to_have_text(
            re.compile(r"^Not confirmed: w has not restarted yet: .* goes on\.$")
        )
        page.keyboard.press("Escape")
        expect(row.locator(".pill")).to_have_text("restarting")
        expect(row.locator("button")).to_have_count(0)
        expect(row.locator("td").nth(4)).to_have_text("100.0%")
        expect(row.locator("td").nth(5)).to_have_text(re.compile(r"\d\ss$"))
        scene.call(scene.go.set)
        expect(row.locator("button")).to_have_text(["Resume", "Restart"])
        monkeypatch.setattr(PATIENCE, 20)
        confirm(page, "Restart w on b")
        expect(notice(page, "Restart w on b")).to_contain_text("done; it is paused")


def test_a_problem_stays_until_it_is_dismissed(page):
    held = []
    with cluster(page):
        page.route("**/ui/action", lambda route: held.append(route))
        for label in "Pause w on b", "Pause idle on b":
            confirm(page, label)
            page.keyboard.press("Escape")
        while len(held) < 2:
            page.evaluate("0")  # lets Playwright call the handler
        held[0].abort()
        held[1].fulfill(status=504, body="<h1>Gateway Timeout</h1>")
        unsure = re.compile("Pause (w|idle) on b: Not confirmed: .* may have acted")
        expect(page.locator("#done p")).to_contain_text([unsure] * 2)
        assert fits(page, 400)
        notice(page, "Pause w on b").get_by_text("Dismiss").click()
        expect(page.locator("#done p")).to_have_count(1)


def test_an_action_that_changes_nothing_is_not_done(page):
    with cluster(page) as scene:
        choose(page, "Pause w on b")
        scene.call(scene.b.pause, "w")
        page.click("#yes")
        expect(notice(page, "Pause w on b")).to_contain_text("nothing has changed")


def test_a_group_that_ends_behind_another_dialog_is_not_stopped(page, tmp_path):
    held = []

    def hold_batch(route):
        if "tasks" in route.request.post_data_json:
            held.append(route)
        else:
            route.fallback()

    @asynccontextmanager
    async def site():
        options = {"entities": checkout.CLASSES, "store": tmp_path / "app.db"}
        async with (
            running("a", config=PATIENT, **options) as node,
            serving(web.app(node, operator_secret=SECRET)) as url,
        ):
            await checkout.buy(node, checkout.FAILING)
            yield url

    with in_thread(site()) as (url, _):
        page.goto(f"{url}/ui")
        unlock(page)
        page.route("**/ui/tasks", hold_batch)
        page.click("text=Retry all")
        page.click("#yes")
        while not held:
            page.evaluate("0")
        page.keyboard.press("Escape")
        choose(page, "Drain a")
        held.pop().fulfill(json={"changed": 1, "failures": []})
        expect(page.locator("#done")).to_have_text(
            re.compile(r"^Retry all .*\): 1 retried$")
        )
        expect(page.locator("#yes")).to_be_visible()
        expect(page.locator("#progress")).to_be_hidden()
