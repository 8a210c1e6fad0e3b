"""Real hosts that save a kind which is not durable, and have no seeds."""

import os
import signal
import socket
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager

import httpx
import pytest
import trio

from tests.durable.hosts import environment
from tests.durable.roster.new_hosts import Poll, until_rows
from tests.durable.roster.real_hosts import PATIENT, Site
from tests.promises import Promise
from tests.store.nodes import node_with

pytestmark = pytest.mark.timeout(300)


@contextmanager
def uvicorn(folder, store):
    """Run two workers; yield the server's URL."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port, number = listener.getsockname()[1], listener.fileno()
        words = ["tests.durable.roster.real_polls:app", f"--fd={number}", "--workers=2"]
        process = subprocess.Popen(
            [sys.executable, "-m", "uvicorn", *words, "--no-access-log"],
            cwd=folder,
            env=environment() | {"STORE": store, "HOME": str(folder)},
            pass_fds=[number],
            start_new_session=True,
        )
    try:
        yield f"http://127.0.0.1:{port}"
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@Promise("saving-hosts-meet")
async def test_two_uvicorn_workers_count_each_vote(tmp_path, store_url):
    workers = Counter()

    async def keep_voting(key):
        answered = 0
        while len(workers) < 2 or min(workers.values()) < 30:
            reply = (await browser.post(f"/{key}/1")).raise_for_status().json()
            answered += 1
            assert reply["count"] == answered
            workers[reply["worker"]] += 1

    with uvicorn(tmp_path, store_url) as url:
        headers = {"connection": "close"}  # so that either worker may take a request
        options = {"headers": headers, "timeout": 60, "trust_env": False}
        browser = httpx.AsyncClient(base_url=url, **options)
        async with browser, trio.open_nursery() as voters:
            for key in "abcdef":
                voters.start_soon(keep_voting, key)


@Promise("old-data-opens")
async def test_the_previous_release_works_beside_the_row_of_a_saved_kind(
    tmp_path, store_url, previous_release
):
    def works(rows):
        old = rows.get("old")
        return old and old.row.works == ["export"] and not old.row.asks

    async with node_with(store_url, "polls", entities=[Poll]) as polls:
        with Site(tmp_path, store_url) as site:
            variables = PATIENT | {"PYTHONPATH": str(previous_release)}
            await site.start("old", variables=variables)
            await site.begin(["old"])
            await until_rows(polls, lambda rows: works(rows) and "polls" in rows)
            assert "host_waits" not in site.log("old")
            assert polls.ring.number_nodes() == 1
