"""Busy and hung actors and entities, in a real Chromium."""

import re
import subprocess
import sys
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

from playwright.sync_api import expect

from clusterkit import web
from clusterkit.bridge.loop_on_demand import with_loop_on_demand
from tests.durable.hosts import environment
from tests.fronts.web.dashboard.browsing import fits, unlock
from tests.fronts.web.dashboard.clusters import MARKUP, SECRET, in_thread, serving
from tests.fronts.web.dashboard.sleepers import Basket, Idler, Sleeper
from tests.integration.nodes import COOKIE, PATIENT, running

WAIT = {"timeout": 60_000}


@asynccontextmanager
async def site():
    options = {"actors": {"idle": Idler, "w": Sleeper}, "entities": {"basket": Basket}}
    config = PATIENT | {"drain_timeout": 0.2}
    async with running("a", config=config, **with_loop_on_demand(options)) as node:
        async with serving(web.app(node, operator_secret=SECRET, public=True)) as url:
            yield node, url


@contextmanager
def cluster():
    with in_thread(site()) as ((node, url), call):
        yield node, url, call


def restart(page, node="a"):
    page.get_by_label(f"Restart w on {node}").click()
    text = page.locator("#confirm").inner_text()
    page.locator("#yes").click()
    expect(page.locator("#done")).to_contain_text(f"Restart w on {node}", **WAIT)
    return text


def test_restart_ends_a_hung_handler(page):
    with cluster() as (node, url, call):
        for seconds in [600] + [0] * 25:
            call(node.cast, "w", "work", seconds)
        page.goto(f"{url}/ui")
        unlock(page)
        assert "gets the waiting casts" in restart(page)
        expect(page.locator("#done")).to_have_text("Restart w on a: done")
        assert call(lambda: node._runtime.local("w").statistics()).restarts == 1
        assert call(node.call, "w", "count") == 25


def test_restart_keeps_the_casts_of_a_busy_actor(page):
    with cluster() as (node, url, call):
        page.goto(f"{url}/ui")
        unlock(page)
        for _ in range(400):
            call(node.cast, "w", "work", 0.4)
        restart(page)
        seen = call(lambda: node._runtime.local("w").statistics())
        assert (seen.restarts, seen.dropped) == (1, 0)
        assert seen.mailbox > 200
        assert seen.handled + seen.mailbox in (399, 400)


def test_a_busy_actor_is_first_and_shows_the_age_of_its_handler(page):
    with cluster() as (node, url, call):
        for _ in range(20):
            call(node.cast, "w", "work", 8)
        page.goto(f"{url}/ui")
        page.get_by_role("link", name="Busy").click()
        first = page.locator("#actors tbody tr").first
        expect(first).to_have_attribute("data-key", "w@a", **WAIT)
        busy, age = first.locator("td").nth(4), first.locator("td").nth(5)
        expect(age).to_have_text(re.compile(r"^[2-7](\.\d+)?\ss$"), **WAIT)
        expect(busy).to_have_text("100.0%")


def test_a_kind_names_its_busiest_entities_to_operators(page):
    with cluster() as (node, url, call):
        for key, count in {"few": 3, f"private {MARKUP}": 41}.items():
            for _ in range(count):
                call(node.cast, f"basket/{key}", "work", 600)
        page.goto(f"{url}/ui?entities=basket")
        expect(page.locator("#busiest")).to_contain_text("Only operators")
        assert "private" not in page.content()
        unlock(page)
        first = page.locator("#busiest tbody tr").first
        expect(first.locator("th")).to_have_text(f"private {MARKUP}", **WAIT)
        expect(first.locator("td").nth(1)).to_have_text("40")
        expect(first.locator("td").last).to_have_text(re.compile(r"\d\ss$"), **WAIT)
        assert page.locator(".injected").count() == 0
        assert fits(page, 400)
        first.locator("a").click()
        expect(page.locator("#details")).to_contain_text("work", **WAIT)


OLD_NODE = """
import sys, trio
from clusterkit import create_cluster
from clusterkit.bridge.loop_on_demand import with_loop_on_demand
from clusterkit.node.overview.overview import overview_of
from sleepers import Sleeper

async def main(seed, cookie):
    options = {"actors": {"w": Sleeper}, "seeds": [seed]}
    options = with_loop_on_demand(options)
    async with create_cluster("old", "127.0.0.1", 0, cookie=cookie, **options) as node:
        await trio.to_thread.run_sync(input)
        snapshot = await overview_of(node).snapshot()
        while not all(member.report for member in snapshot.members):
            snapshot = await overview_of(node).snapshot(snapshot)
        await overview_of(node).act("restart", "a", "w", by="bob")

trio.run(main, *sys.argv[1:])
"""


def test_both_releases_show_and_restart_each_others_actors(page, previous_release):
    with cluster() as (node, url, call):
        command = [sys.executable, "-c", OLD_NODE, node.address, COOKIE]
        options = {"env": environment(previous_release), "cwd": Path(__file__).parent}
        with subprocess.Popen(command, stdin=subprocess.PIPE, **options) as old:
            try:
                page.goto(f"{url}/ui")
                unlock(page)
                assert "gets the waiting casts" in restart(page, "old")
                expect(page.locator("#done")).to_have_text("Restart w on old: done")
                call(node.cast, "w", "work", 600)
                old.communicate(b"\n", timeout=60)
            finally:
                old.kill()
        assert old.returncode == 0
        assert call(node.call, "w", "count") == 0
