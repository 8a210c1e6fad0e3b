"""The code of "Background jobs", saved and run as a reader does."""

from __future__ import annotations

import importlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from functools import partial

import pytest
import trio
from playwright.sync_api import expect

from clusterkit import now
from clusterkit.testing import simulated
from tests.fronts.web.dashboard.chromium import PROGRAM, chromium
from tests.integration.nodes import COOKIE
from tests.waiting import eventually

from .checkouts import ROOT
from .pages import LINK, blocks

PAGE = ROOT / "docs" / "guide" / "background-jobs.md"
SAVED = [block for block in blocks(PAGE) if block.saved_as]
LINKED = [
    PAGE.parent / link
    for link in LINK.findall(PAGE.read_text("utf-8"))
    if link.startswith("../examples/")
]


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """The current folder, with the files of the page."""
    for block in SAVED:
        (tmp_path / block.saved_as).write_text(block.text)
    for file in LINKED:
        shutil.copy(file, tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    return tmp_path


@pytest.fixture
def example(folder, monkeypatch, own_names):
    """The page's test module, for the names that it imports."""
    monkeypatch.syspath_prepend(folder)
    yield importlib.import_module("test_batches")
    for file in folder.glob("*.py"):
        sys.modules.pop(file.stem, None)


def output_of(*words):
    run = subprocess.run(
        [sys.executable, *words], capture_output=True, text=True, check=False
    )
    assert run.returncode == 0, run.stdout + run.stderr
    return run.stdout


@pytest.mark.parametrize("block", SAVED, ids=lambda block: block.saved_as)
def test_the_page_shows_the_whole_file(block):
    assert block.text == (ROOT / block.file).read_text()


@pytest.mark.usefixtures("folder")
def test_the_public_task_prints_its_result():
    assert re.fullmatch(r"request \S+\nsent to ann@example.com\n", output_of("mail.py"))


@pytest.mark.timeout(300)
@pytest.mark.usefixtures("folder")
def test_the_test_of_the_page_passes():
    assert "1 passed" in output_of("-m", "pytest")


@simulated(seeds=[0])
async def test_the_model_sees_the_rate_the_pause_and_the_cancel(sim, example):
    asked, refused = [], []

    async def note_request(request):
        asked.append((now().timestamp(), request.content))

    async def note_response(response):
        if response.status_code == 429:
            refused.append(response.request.content)

    model, cls = example.model_client(), example.Batch
    model.event_hooks = {"request": [note_request], "response": [note_response]}
    entities = [cls, partial(example.Document, model)]
    node = await sim.start("host", entities=entities, store="db")
    batch = node.entity(cls, "first")
    files = {str(n): str(n) for n in range(11)}
    await batch.call(cls.submit, "acme", files)
    await trio.sleep(10)
    await batch.call(cls.submit, "acme", files)
    await trio.sleep(10)
    assert await example.summaries(batch) == sorted(files.items())
    times = [time for time, _ in asked]
    assert min(b - a for a, b in zip(times, times[5:], strict=False)) >= 1
    first, second = (time for time, text in asked if [text] == refused)
    assert second - first >= 2

    asked.clear()
    batch = node.entity(cls, "second")
    await batch.call(cls.submit, "acme", files)
    await eventually(lambda: asked)
    await batch.call(cls.cancel)
    await trio.sleep(60)
    assert len(asked) <= 5


@pytest.fixture
def server(folder):
    """uvicorn with the page's server: its process and its URL."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        (folder / "server.log").open("w") as log,
        subprocess.Popen(
            [
                sys.executable,
                "-m",
                "uvicorn",
                "server:app",
                f"--fd={listener.fileno()}",
            ],
            env=os.environ | {"CLUSTERKIT_COOKIE": COOKIE},
            pass_fds=[listener.fileno()],
            stderr=log,
            start_new_session=True,
        ) as process,
    ):
        yield process, f"http://127.0.0.1:{listener.getsockname()[1]}"
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def upload(page, tenant, files):
    """Choose files, and check that the first request for the progress succeeds."""
    page.goto("/")
    page.get_by_label("Tenant").fill(tenant)
    chosen = [
        {"name": name, "mimeType": "text/html", "buffer": text.encode()}
        for name, text in files.items()
    ]
    with page.expect_response("**/progress") as progress:
        page.get_by_label("Documents").set_input_files(chosen)
    assert progress.value.status == 200


def summaries(page):
    rows = page.evaluate("async () => (await fetch(link.href)).json()")
    return sorted((row["name"], row["text"]) for row in rows)


@pytest.mark.timeout(300)
@pytest.mark.skipif(
    PROGRAM is None and not os.environ.get("CI"),
    reason="needs Chromium: apt-get install chromium",
)
def test_a_browser_follows_two_batches_and_cancels_one(server, folder):
    process, url = server
    with chromium() as browser:
        context, errors = browser.new_context(base_url=url), []
        context.set_default_timeout(60_000)
        context.on("weberror", lambda event: errors.append(event.error))
        large, small = context.new_page(), context.new_page()

        # The rate keeps this batch running for over 100 seconds.
        upload(large, "acme", {str(n): f"<b>{n}</b>" for n in range(500)})
        expect(large.locator("#note")).to_contain_text("of 500, running")
        expect(large.locator("#bar")).not_to_have_attribute("value", "0")

        upload(small, "tiny", {"good": "<p>Grüße</p>", "empty": ""})
        expect(small.locator("#note")).to_have_text("2 of 2, done")
        assert summaries(small) == [("empty", None), ("good", "Grüße")]

        large.get_by_role("button", name="Cancel").click()
        expect(large.locator("#note")).to_contain_text("cancelled")
        rows = summaries(large)
        assert 0 < len(rows) < 500
        assert all(name == text for name, text in rows)
        expect(large.locator("#note")).to_have_text(f"{len(rows)} of 500, cancelled")
        assert errors == []

        os.killpg(process.pid, signal.SIGINT)  # as Ctrl-C does
        assert process.wait(60) == 0
    log = (folder / "server.log").read_text()
    assert "Application shutdown complete" in log
    assert "KeyboardInterrupt" not in log
