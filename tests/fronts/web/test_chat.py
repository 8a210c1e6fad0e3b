"""The chat example: in a simulation, and with real processes, PostgreSQL and Chromium."""

import json
import queue
import re
import subprocess
import threading
import time
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import trio
from playwright.sync_api import expect

from clusterkit import Rejected
from clusterkit.testing import simulated
from tests.integration.nodes import COOKIE

from .servers import EXAMPLES, Processes, load

MARKUP = '<img src=x onerror="alert(1)"> & “ü”'


def test_the_chat_has_at_most_140_lines():
    assert len((EXAMPLES / "chat.py").read_text().splitlines()) <= 140


@pytest.mark.usefixtures("own_names")
@simulated
async def test_an_answer_goes_on_after_a_crash_and_can_be_stopped(sim):
    example = load("chat")
    cls = example.Chat
    chat = await sim.entity(cls)
    await chat.call(cls.ask, "one")
    with pytest.raises(Rejected, match="Wait for the answer"):
        await chat.call(cls.ask, "two")
    await trio.sleep(3)
    await sim.crash("chat")

    chat = await sim.entity(cls)
    async with chat.subscribe(cls.events) as updates:
        text = (await anext(updates)).value.draft
        assert text.endswith("while I talk.")
        while type(event := (await anext(updates)).value) is str:
            text += event
        assert event == example.Line("model", text, "done")
        assert text.count("You wrote “one”.") == 1
        assert text.endswith("my last sentence.")

        await chat.call(cls.ask, "two")
        assert (await anext(updates)).value == example.Line("user", "two")
        assert (await anext(updates)).value == "You"
        await chat.call(cls.stop)
        assert (await anext(updates)).value == example.Line("model", "You", "cancelled")


# With real processes

PACE = 0.05
"""Seconds that the model takes for a token. No test waits for them by the clock."""

HOSTED = """
import json, os
import httpx
import chat

async def model(lines, begun):
    request = [os.getpid(), begun]
    async with (
        httpx.AsyncClient(timeout=None, trust_env=False) as client,
        client.stream("POST", os.environ["MODEL"], json=request) as response,
    ):
        async for line in response.aiter_lines():
            yield json.loads(line)

chat.model, Chat = model, chat.Chat
"""


class Model(ThreadingHTTPServer):
    """Stands in for a language model, and streams the tokens that the test gives it."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Completion)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.requests = queue.Queue()
        self.tokens = None

    def next_request(self):
        """Wait until the model is asked; return by which pid, and the text to continue."""
        self.end()
        request, self.tokens = self.requests.get(timeout=60)
        return request

    def say(self, text):
        for word in re.findall(r" ?\S+", text):
            self.tokens.put(word)

    def end(self):
        if self.tokens is not None:
            self.tokens.put(None)


class _Completion(BaseHTTPRequestHandler):
    def do_POST(self):
        tokens = queue.Queue()
        request = self.rfile.read(int(self.headers["content-length"]))
        self.server.requests.put((json.loads(request), tokens))
        self.send_response(200)
        self.end_headers()
        for token in iter(tokens.get, None):
            time.sleep(PACE)  # noqa: TID251 - a thread of the model
            self.wfile.write(f"{json.dumps(token)}\n".encode())

    def log_message(self, *_):
        pass


@contextmanager
def running_model():
    with Model() as model:
        threading.Thread(target=model.serve_forever, args=[0.05]).start()
        try:
            yield model
        finally:
            model.end()
            model.shutdown()


def ask(page, text):
    page.get_by_label("Message").fill(text)
    page.keyboard.press("Enter")


def expect_lines(pages, *lines, is_answering):
    for page in pages:
        expect(page.locator("#lines p")).to_have_text(list(lines))
        expect(page.locator("#stop")).to_be_visible(visible=is_answering)


@pytest.mark.timeout(300)
def test_two_tabs_follow_one_answer_through_a_reload_a_deploy_and_a_crash(
    tmp_path, postgres_url, tab
):
    (tmp_path / "hosted.py").write_text(HOSTED)
    with (
        running_model() as model,
        Processes(tmp_path, MODEL=model.url, CLUSTERKIT_COOKIE=COOKIE) as run,
    ):
        one, first = run.host("one", postgres_url)
        two, second = run.host("two", postgres_url, first)
        run.variables["NODES"] = f"{first},{second}"
        listeners, urls = zip(run.listener(), run.listener(), strict=True)
        workers = [run.worker(listener) for listener in listeners]
        tabs = [tab(url) for url in urls]

        # A reload in the middle shows the whole text.
        ask(tabs[0], MARKUP)
        pid, begun = model.next_request()
        assert begun == ""
        model.say("One sentence. And a")
        expect_lines(tabs, MARKUP, "One sentence. And a", is_answering=True)
        tabs[1].reload()
        expect_lines(tabs, MARKUP, "One sentence. And a", is_answering=True)

        # The host gets SIGTERM. It streams on for four seconds, and still answers.
        host, other = (one, second) if pid == one.pid else (two, first)
        host.terminate()
        words = "".join(f" word{n}" for n in range(80))
        model.say(words)
        answer = f"One sentence. And a{words}"
        expect_lines(tabs, MARKUP, answer, is_answering=True)
        tabs[0].reload()
        ask(tabs[1], "too early")
        expect(tabs[1].get_by_role("alert")).to_contain_text("Wait for the answer")
        expect_lines(tabs, MARKUP, answer, is_answering=True)
        assert host.poll() is None
        model.end()
        expect_lines(tabs, MARKUP, answer, is_answering=False)
        assert host.wait(60) == 0
        assert model.requests.empty()

        # The host is killed. The answer goes on after its last whole sentence.
        three, third = run.host("three", postgres_url, other)
        ask(tabs[1], "Again")
        pid, begun = model.next_request()
        assert begun == ""
        model.say("This is stored. This is")
        before = MARKUP, answer, "Again"
        expect_lines(tabs, *before, "This is stored. This is", is_answering=True)
        {p.pid: p for p in (one, two, three)}[pid].kill()
        successor, begun = model.next_request()
        assert (successor != pid, begun) == (True, "This is stored.")
        model.say(" It goes on")
        expect_lines(tabs, *before, "This is stored. It goes on", is_answering=True)

        # A web worker is replaced while its tab is open.
        workers[0].terminate()
        workers[0].wait(60)
        model.say(" and on")
        run.variables["NODES"] += f",{third}"
        run.worker(listeners[0])
        answer = "This is stored. It goes on and on"
        expect_lines(tabs, *before, answer, is_answering=True)
        tabs[0].get_by_role("button", name="Stop").click()
        expect_lines(tabs, *before, answer, is_answering=False)
        assert model.requests.empty()


def test_one_command_runs_the_chat_on_sqlite(tmp_path, tab):
    with Processes(tmp_path) as run:
        listener, url = run.listener()
        worker = run.worker(listener)
        page = tab(f"{url}?chat=mine")
        page.set_viewport_size({"width": 320, "height": 600})
        expect(page.locator("#empty")).to_be_visible()
        ask(page, "x" * 200)
        expect(page.locator(".draft")).to_contain_text("I only")
        worker.kill()
        expect(page.locator("#status")).to_have_text("Reconnecting")
        run.worker(listener)
        answer = page.locator(".model")
        expect(answer).to_contain_text("while I talk")
        assert answer.inner_text().count("You wrote") == 1
        assert page.evaluate("document.querySelector('main').scrollWidth") <= 320
    assert (tmp_path / "chat.db").exists()


def test_the_chat_is_live_only_while_it_has_a_host(tmp_path, tab):
    (tmp_path / "hosted.py").write_text("from chat import Chat")
    with Processes(tmp_path, CLUSTERKIT_COOKIE=COOKIE) as run:
        host, run.variables["NODES"] = run.host("one", "chat.db")
        listener, url = run.listener()
        run.worker(listener)
        page = tab(url)
        host.kill()
        host.wait(60)
        expect(page.locator("#status")).to_have_text("Reconnecting")

        run.host("one", "chat.db", port=run.variables["NODES"].rpartition(":")[2])
        expect(page.locator("#status")).to_have_text("Live")
        ask(page, "Back")
        expect(page.locator(".model")).to_contain_text("You wrote")


def test_a_double_click_only_sends_and_an_invalid_name_is_explained(tmp_path, tab):
    with Processes(tmp_path) as run:
        listener, url = run.listener()
        run.worker(listener)
        page = tab(url)
        page.get_by_label("Message").fill("Twice")
        page.click("#send")
        expect(page.locator("#stop")).to_be_visible()
        page.mouse.down(click_count=2)
        page.mouse.up(click_count=2)
        expect(page.locator(".draft")).to_contain_text("I only stand in")
        expect(page.locator(".user")).to_have_count(1)

        for name in "x" * 129, "a%0Ab", "a/b", "..":
            page.goto(f"{url}?chat={name}")
            expect(page.get_by_role("alert")).to_contain_text("cannot have this name")
            expect(page.locator("#status")).to_have_text("Closed")
        page.click("#new")
        expect(page.locator("#status")).to_have_text("Live")


FILL = """
import asyncio, json, sys
import chat
from clusterkit import aio, call

texts = json.load(sys.stdin)
lines = [chat.Line(["user", "model"][n % 2], text) for n, text in enumerate(texts)]

class Filled(chat.Chat):
    @call
    def fill(self):
        for line in lines:
            self.add(line)

async def main(cls):
    options = {"port": 0, "cookie": "test", "entities": [cls], "store": "chat.db"}
    async with aio.create_cluster("fill", **options) as node:
        await node.entity(cls, "lobby").call(cls.fill)

asyncio.run(main(Filled))
"""


def fill(run, numbers):
    """Add lines of several heights to the stored chat, and return their texts."""
    texts = [f"{number} {MARKUP}" + " and more" * (number % 17) for number in numbers]
    (run.folder / "fill.py").write_text(FILL)
    process = run.start("fill", stdin=subprocess.PIPE, text=True)
    process.stdin.write(json.dumps(texts))
    process.stdin.close()
    assert process.wait(60) == 0
    return texts


def top_of(page, text):
    """Return where a line is in the window."""
    return page.get_by_text(text, exact=True).bounding_box()["y"]


def scroll_to_top(page, text):
    """Scroll up, and return where a line is before anything can load."""
    return page.get_by_text(text, exact=True).evaluate(
        "line => (line.closest('main').scrollTop = 0, line.getBoundingClientRect().y)"
    )


@pytest.mark.timeout(300)
def test_older_lines_load_as_one_scrolls_up(tmp_path, tab):
    with Processes(tmp_path) as run:
        texts = fill(run, range(1, 171))
        listener, url = run.listener()
        worker = run.worker(listener)
        page = tab(url)
        expect_lines([page], *texts[120:], is_answering=False)
        expect(page.get_by_text(texts[-1], exact=True)).to_be_in_viewport()

        # The line that one reads stays where it is. A failed request is repeated.
        older = "**/history?before=121"
        page.route(older, lambda route: route.fulfill(status=502), times=1)
        top = scroll_to_top(page, texts[120])
        expect_lines([page], *texts[70:], is_answering=False)
        assert top_of(page, texts[120]) == pytest.approx(top, abs=1)

        # It also stays through a reconnect that has missed more than two pages.
        worker.kill()
        worker.wait(60)
        texts += fill(run, range(171, 291))
        run.worker(listener)
        expect_lines([page], *texts[40:], is_answering=False)
        assert top_of(page, texts[120]) == pytest.approx(top, abs=1)

        top = scroll_to_top(page, texts[40])
        expect_lines([page], *texts, is_answering=False)
        assert top_of(page, texts[40]) == pytest.approx(top, abs=1)
        expect(page.locator("#older")).to_be_hidden()
        expect(page.locator("#lines img")).to_have_count(0)

        # A second tab gets new lines from the feed before it gets its first page.
        late, held = page.context.new_page(), []
        latest = "**/history?before=291"
        late.route(latest, lambda route: held.append(route), times=1)
        with late.expect_request(latest):
            late.goto(url)
        ask(page, "Live")
        expect(page.locator(".draft")).to_contain_text("You wrote")
        page.get_by_role("button", name="Stop").click()
        texts += ["Live", page.locator(".cancelled").text_content()]
        held[0].continue_()
        expect_lines([late], *texts[240:], is_answering=False)
        expect_lines([page], *texts, is_answering=False)
