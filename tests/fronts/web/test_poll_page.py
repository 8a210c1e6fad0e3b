"""The web page of the poll in Chromium: refusals, reconnects and repeated votes."""

import json

import pytest
from playwright.sync_api import expect

from tests.docs.checkouts import ROOT
from tests.docs.pages import blocks
from tests.integration.nodes import COOKIE

from .servers import EXAMPLES, Processes

CRASHING = """
import poll

failures, voted = [ConnectionError("a service is away")], poll.Voted

def fail_once(choice):
    if failures:
        raise failures.pop()
    return voted(choice)

poll.Voted, app = fail_once, poll.app
"""


@pytest.fixture
def run(tmp_path):
    with Processes(tmp_path, CLUSTERKIT_COOKIE=COOKIE) as run:
        yield run


def vote(page, choice):
    page.get_by_label("Choice").fill(choice)
    page.keyboard.press("Enter")


def expect_votes(page, *lines):
    expect(page.locator("#votes li")).to_have_text(list(lines))


def test_the_manual_quotes_the_script():
    manual = ROOT / "docs/how-to/feeds.md"
    [script] = [block.text for block in blocks(manual) if block.language == "js"]
    assert script in (EXAMPLES / "poll.html").read_text()


def test_each_vote_counts_once_through_a_lost_answer_a_kill_and_a_refusal(run, tab):
    urls, sent, lost = [], [], []

    def lose_first_answer(socket):
        def to_server(text):
            sent.append(json.loads(text)["choice"])
            server.send(text)

        def to_page(text):
            if "answer_to" in text and not lost:
                lost.append(text)
                socket.close(code=1012)
            else:
                socket.send(text)

        urls.append(socket.url)
        server = socket.connect_to_server()
        socket.on_message(to_server)
        server.on_message(to_page)

    listener, url = run.listener()
    worker = run.worker(listener, "poll")
    page = tab(url, lambda page: page.route_web_socket("**/*", lose_first_answer))
    vote(page, "soup")
    vote(page, "rice")
    expect_votes(page, "soup: 1", "rice: 1")

    # The answer to a refused vote comes after those to all earlier ones.
    others = [f"dish {n}" for n in range(8)]
    for choice in (*others, "one too many"):
        vote(page, choice)
    expect(page.get_by_role("alert")).to_have_text("a poll has at most ten choices")
    vote(page, "rice")
    others = [f"{choice}: 1" for choice in others]
    expect_votes(page, "soup: 1", "rice: 2", *others)
    assert sent.count("soup") == 2
    assert ["since=" in one for one in urls] == [False, True]

    page = tab(url)
    worker.kill()
    expect(page.locator("#status")).to_have_text("Reconnecting")
    vote(page, "soup")
    run.worker(listener, "poll")
    expect_votes(page, "soup: 2", "rice: 2", *others)


def test_a_vote_that_has_crashed_its_handler_is_sent_again(run, tab):
    (run.folder / "crashing.py").write_text(CRASHING)
    listener, url = run.listener()
    run.worker(listener, "crashing")
    sockets = []
    page = tab(url, lambda page: page.on("websocket", lambda one: sockets.append(one)))
    vote(page, "soup")
    expect_votes(page, "soup: 1")
    assert len(sockets) == 2
