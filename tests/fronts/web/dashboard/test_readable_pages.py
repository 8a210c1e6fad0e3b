"""In a real Chromium, ids, bars, buttons and locks say what an operator takes them for."""

import re
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest
import trio
from playwright.sync_api import expect

from clusterkit import DurableEntity, Limit, call, saga, web
from tests.fronts.web.dashboard.browsing import fits, unlock
from tests.fronts.web.dashboard.clusters import (
    APPLICATION,
    SECRET,
    in_thread,
    serving,
)
from tests.integration.nodes import PATIENT, running

LONG_ID = "d0b8a6e4-90cd-4b8e-a0d6-08bd4e96a3c2"
IDS = "17", "order/17", "a b", "a  b", "a b ", " a b", LONG_ID, "w" * 128
SECONDS = r"(?<![.\d])([3-9]|\d\d)[.\d]* s"
"""A time that has outlasted several pictures."""


@dataclass
class State:
    status: str = ""


class Order(DurableEntity[State], kind="order", index=["status"]):
    @call
    def mark(self, status: str) -> None:
        self.state.status = status

    @saga(public=True)
    async def work(self, run, way: str) -> None:
        if way == "stuck":
            raise NameError("a bug")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run.sleep, "rest", 3600)
            await run.step("ship", self.ship, limit=Limit("parcels", concurrency=5))

    async def ship(self) -> None:
        await trio.sleep_forever()


@asynccontextmanager
async def orders(folder, way=None):
    options = {"entities": [Order], "actors": APPLICATION["actors"], "config": PATIENT}
    async with (
        running("a", store=folder / "app.db", **options) as node,
        serving(web.app(node, operator_secret=SECRET)) as url,
    ):
        for key in IDS:
            await node.entity(Order, key).call(Order.mark, f"of {key[:9]}")
        if way:
            await node.entity(Order, LONG_ID).post(Order.work, way)
        yield url


def open_unlocked(page, url):
    page.set_viewport_size({"width": 1280, "height": 800})
    page.goto(url)
    unlock(page)
    expect(page.locator("#unlock")).to_have_text("Lock")


def cut_cells(page, selector):
    cut = "cells => cells.filter(c => c.scrollWidth > c.clientWidth).map(c => c.innerText)"
    return page.locator(selector).evaluate_all(cut)


def test_ids_are_whole_and_distinct_and_can_be_pasted(page, tmp_path):
    links = page.locator("#keys tbody bdi")
    with in_thread(orders(tmp_path)) as (url, _):
        open_unlocked(page, f"{url}/ui?entities=order")
        expect(links).to_have_count(len(IDS))
        assert sorted(links.all_inner_texts()) == sorted(IDS)
        assert page.locator("#keys .quoted").all_inner_texts() == [" a b", "a b "]
        lines = "id => id.getClientRects().length"
        assert links.filter(has_text=LONG_ID).evaluate(lines) == 1
        for width in 360, 1280:
            assert fits(page, width)
            assert cut_cells(page, "#keys :is(.scroll, th, a)") == []

        for typed, key in ("order/17", "17"), ("order/order/17", "order/17"):
            page.fill("#prefix", typed)
            expect(page.locator("#entity h2")).to_contain_text(typed)
            expect(page.locator("#state")).to_contain_text(f'"of {key}"')
            expect(links).to_have_text([key])

        page.fill("#where", 'status="of 17"')
        expect(page.locator("#prefix")).to_be_disabled()
        expect(page.locator("#keys")).to_contain_text("replaces the search by key")
        expect(links).to_have_text(["17"])
        page.fill("#where", "")
        expect(page.locator("#prefix")).to_be_enabled()
        expect(links).to_have_text(["order/17"])

        page.click("text=← Cluster")
        page.select_option("#kind", "order")
        page.fill("#key", "order/17")
        expect(page.locator("#owner")).to_have_text("order/17 belongs to a.")


def test_a_cancel_is_named_and_keeps_the_bars_of_running_steps(page, tmp_path):
    timeline, bars = page.locator("#timeline"), page.locator(".bars tr")
    with in_thread(orders(tmp_path, "work")) as (url, _):
        open_unlocked(page, f"{url}/ui")
        expect(page.locator("#limits")).to_contain_text("parcels")
        expect(page.locator("#task_groups")).to_contain_text("ship")
        assert fits(page, 360)
        hidden = """buttons => buttons.filter(b => b.getBoundingClientRect().right > 360)
            .map(b => b.ariaLabel)"""
        assert page.locator("button:visible").evaluate_all(hidden) == []
        assert fits(page, 1280)

        page.click("#task_groups >> text=1 task")
        expect(page.locator("#group_tasks > .scroll")).to_contain_text(LONG_ID)
        assert cut_cells(page, "#group_tasks th") == []
        page.click("#group_tasks > .scroll >> text=work")
        expect(timeline).to_contain_text(re.compile(f"runs for {SECONDS}"))
        for answer in "Close", "Cancel the task":
            timeline.get_by_text("Cancel the task").click()
            buttons = page.locator("#confirm button")
            expect(buttons).to_have_text(["Close", "Cancel the task"])
            buttons.get_by_text(answer).click()
        expect(timeline).to_contain_text("An ended task keeps")
        expect(bars.locator(".pill")).to_have_text(["cancelled"] * 2)
        expect(bars.locator(".number")).to_have_text([re.compile(SECONDS)] * 2)


def test_a_stuck_task_has_red_marks_and_a_plain_question(page, tmp_path):
    with in_thread(orders(tmp_path, "stuck")) as (url, _):
        open_unlocked(page, f"{url}/ui")
        page.click("text=Retry all")
        expect(page.locator("#question")).to_have_text(
            "Retry all stuck tasks work of order with NameError: a bug (now 1)?"
        )
        page.click("#yes")
        page.click("#task_groups [href*='task=']")
        expect(page.locator(".bars .failure").nth(1)).to_be_visible()


@pytest.mark.parametrize("is_public", [True, False])
def test_a_page_says_why_it_has_locked_itself(page, is_public):
    new, sites = "the new secret of the operators", []

    async def site(scope, receive, send):
        await sites[0](scope, receive, send)

    @asynccontextmanager
    async def cluster():
        async with running("a") as node:
            for secret in SECRET, new:
                sites.append(web.app(node, operator_secret=secret, public=is_public))
            async with serving(site) as url:
                yield url

    with in_thread(cluster()) as (url, _):
        open_unlocked(page, f"{url}/ui")
        del sites[0]
        expect(page.locator("#notice")).to_contain_text("no longer accepts your secret")
        expect(page.locator("#unlock")).to_have_text("Unlock")
        unlock(page, new)
        expect(page.locator("#notice")).to_be_empty()
        page.click("#unlock")
        expect(page.locator("#unlock")).to_have_text("Unlock")
        expect(page.locator("#notice")).to_be_empty()
