"""The prompt on a real terminal: keys, and what the screen shows.

A key that is pressed before the prompt is drawn is handled by the terminal, not by the
prompt. So each test waits for `foo>` before it presses a key.
"""

from __future__ import annotations

import signal
import time
from contextlib import contextmanager

import pytest

from tests.operation.cli.terminals import Screen


@contextmanager
def _prompt(*words):
    screen = Screen(*words)
    try:
        screen.until_prompt()
        yield screen
    finally:
        screen.child.close(force=True)


@pytest.fixture
def node(lasting_foo):
    return lasting_foo


@pytest.fixture
def screen(node):
    with _prompt("-p", node.port) as screen:
        yield screen


def test_the_banner_and_the_prompt(screen):
    assert screen.lines == [
        'connected to foo · ring "ring" · 1 node · protocol 1',
        "foo>",
    ]


def test_a_session_shows_a_table_a_hint_and_help_until_exit(screen, node):
    screen.type("nodes")
    heading, row = screen.lines[-3:-1]
    assert heading.split() == ["NAME", "ADDRESS", "LINK", "WEIGHT", "SHARE", "OUTBOX"]
    assert row.split()[:2] == ["foo", f"127.0.0.1:{node.port}"]

    screen.type("inser x")
    assert "unknown command 'inser'; did you mean insert?" in screen.lines

    screen.type("help insert")
    assert "usage: insert [-f|--force] [-w|--weight <weight>] <id> <host> <port>" in (
        screen.lines
    )

    screen.child.send("exit\r")
    assert screen.end() == 0


def test_tab_completes_commands_and_ids(screen):
    screen.child.send("weig\t")
    screen.until(r"^foo> weight$")
    screen.child.send(" f")
    deadline = time.monotonic() + 30
    while screen.lines[-1] != "foo> weight foo":
        screen.child.send("\t")  # until the names have been queried
        screen.read(deadline)


def test_ctrl_c_discards_the_typed_line_and_cancels_the_running_command(screen):
    screen.child.send("remove everything")
    screen.until("everything")
    screen.child.send("\x03")
    screen.until_prompt()
    screen.type("ping")
    assert screen.lines[-2] == "pong"

    screen.child.send("watch\r")
    screen.until("foo> watch")
    # While a command runs, the terminal turns Ctrl-C into a signal.
    deadline = time.monotonic() + 30
    while screen.lines[-1] != "foo>":
        assert time.monotonic() < deadline
        screen.child.kill(signal.SIGINT)
        screen.read(deadline)
    screen.type("ping --timeout 30")  # `type` needs a line that is not shown yet
    assert screen.lines[-2] == "pong"


def test_ctrl_d_leaves_and_the_up_key_recalls_a_line_of_that_session(screen, node):
    screen.type("weight foo")
    screen.child.send("\x04")
    assert screen.end() == 0
    with _prompt("-p", node.port) as again:
        again.child.send("\x1b[A")
        again.until(r"^foo> weight foo$")


def test_the_prompt_shows_a_lost_and_a_restored_connection(process):
    with process("run", "foo", "--port", 0) as node:
        node.read_line()
        with _prompt("-p", node.port) as screen:
            node.signal(signal.SIGTERM)
            assert node.wait().status == 0
            screen.until_prompt("foo (disconnected)>")
            gone = "disconnected from foo"
            assert any(line.startswith(gone) for line in screen.lines)
            screen.child.send("ping\r")
            screen.until("not connected to foo")
            with process("run", "foo", "--port", node.port) as again:
                again.read_line()
                screen.until_prompt()
                screen.type("ping")
                assert screen.lines[-2] == "pong"
