"""The row of a drained node beside the life of its process, in a real Chromium."""

import subprocess
import sys
from contextlib import asynccontextmanager, contextmanager

import pytest
from playwright.sync_api import expect

from clusterkit import web
from tests.durable.hosts import environment
from tests.fronts.web.dashboard.browsing import unlock
from tests.fronts.web.dashboard.clusters import SECRET, in_thread, serving
from tests.integration.nodes import COOKIE, PATIENT, running
from tests.waiting import until

BAZ = """
import os, sys, trio
from clusterkit import Config, GenServer, cast, create_cluster

class Worker(GenServer):
    @cast
    async def work(self):
        await trio.to_thread.run_sync(input)
        self.exit()

async def main(seed, cookie):
    config = Config(drain_timeout=600, dead_after=60, down_after=120)
    options = {"actors": {"w": Worker}, "seeds": [seed], "on_exit": "stay"}
    async with create_cluster(
        "baz", "127.0.0.1", 0, cookie=cookie, config=config, **options
    ) as node:
        for _ in range(23):
            await node.cast("w", "work")
        await node.serve_forever()
    os._exit(0)

trio.run(main, *sys.argv[1:])
"""
"""A node whose first cast takes until a line is entered. It then loses the other 22."""


@asynccontextmanager
async def site():
    config = PATIENT | {"dead_after": 60, "down_after": 120}
    async with running("foo", config=config) as node:
        async with serving(web.app(node, operator_secret=SECRET, public=True)) as url:
            yield node, url


@contextmanager
def ending(page, how, env=None):
    """Let baz begin its shutdown; yield its process and its row while it still works."""
    with in_thread(site()) as ((foo, url), call):
        command = [sys.executable, "-c", BAZ, foo.address, COOKIE]
        with subprocess.Popen(command, stdin=subprocess.PIPE, env=env, cwd="/") as baz:
            try:
                page.goto(f"{url}/ui")
                unlock(page)
                row = page.locator("#members [data-key=baz]")
                expect(page.locator("#summary")).to_contain_text("In mailboxes22")
                if how == "drain":
                    page.get_by_role("button", name="Drain baz").click()
                    page.click("#yes")
                    expect(page.locator("#done")).to_contain_text("Drain baz: begun")
                else:
                    baz.terminate()
                call(until, lambda: foo.members.state("baz") == "left")
                expect(row).to_contain_text("is finishing its work")
                expect(row.locator(".pill")).to_have_text(["ending"])
                expect(page.locator("#summary")).to_contain_text("In mailboxes22")
                expect(page.get_by_role("button", name="Drain baz")).to_have_count(0)
                assert baz.poll() is None
                yield baz, row
            finally:
                baz.kill()


def finish(baz):
    baz.stdin.write(b"\n")
    baz.stdin.flush()


@pytest.mark.parametrize("how", ["drain", "sigterm"])
def test_the_row_says_ending_until_the_node_has_ended(page, how):
    with ending(page, how) as (baz, row):
        finish(baz)
        expect(row.locator(".pill")).to_have_text(["left"])
        assert baz.wait(60) == 0
        notice = page.locator(".departure")
        expect(notice).to_contain_text("baz has stopped, and lost 22 casts.")
        expect(page.locator("#summary")).to_contain_text("22 in shutdowns")


def test_a_process_that_is_killed_meanwhile_is_not_called_stopped(page):
    with ending(page, "drain") as (baz, row):
        baz.kill()
        expect(row.locator(".pill")).to_have_text(["unknown"])
        expect(page.locator(".departure")).to_contain_text("baz was cut off or killed")


def test_a_node_of_the_previous_release_is_ending_too(page, previous_release):
    with ending(page, "drain", environment(previous_release)) as (baz, row):
        finish(baz)
        expect(row).to_contain_text("has stopped, and lost 22 casts")
        assert baz.wait(60) == 0
