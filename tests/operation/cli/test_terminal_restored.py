"""A signal to the prompt leaves the terminal as it was before."""

from __future__ import annotations

import os
import pty
import select
import signal
import sys
import termios
from subprocess import Popen

import pexpect
import pytest

from tests.waiting import TIMEOUT


class Terminal:
    """A prompt on a terminal that stays open when the prompt ends."""

    def __init__(self, port, term):
        self.ours, self.theirs = pty.openpty()
        termios.tcsetwinsize(self.theirs, (24, 80))
        self.before = self.attributes()
        self.shown = b""
        command = [sys.executable, "-m", "clusterkit", "-p", str(port)]
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), self.theirs)
        env = os.environ | {"TERM": term}
        self.prompt = Popen(command, env=env, start_new_session=True, **streams)

    def attributes(self):
        return termios.tcgetattr(self.theirs)

    def until(self, condition):
        while not condition():
            if select.select([self.ours], [], [], 0.01)[0]:
                self.shown += os.read(self.ours, 4096)

    def close(self):
        self.prompt.kill()
        self.prompt.wait(TIMEOUT)
        os.close(self.ours)
        os.close(self.theirs)


@pytest.fixture
def terminal(lasting_foo):
    opened = []

    def make(term):
        opened.append(Terminal(lasting_foo.port, term))
        return opened[-1]

    yield make
    for terminal in opened:
        terminal.close()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
@pytest.mark.parametrize("term", ["xterm-256color", "dumb"])
@pytest.mark.parametrize("raw", [True, False], ids=["raw", "at once"])
def test_a_signal_restores_the_terminal(terminal, term, number, raw):
    terminal = terminal(term)
    terminal.until(lambda: b"foo" in terminal.shown)
    if raw:
        terminal.until(lambda: terminal.attributes() != terminal.before)
    terminal.prompt.send_signal(number)
    terminal.until(lambda: terminal.prompt.poll() is not None)
    terminal.until(lambda: not select.select([terminal.ours], [], [], 0)[0])
    assert terminal.attributes() == terminal.before
    shown = terminal.shown
    assert shown.rfind(b"\x1b[?2004h") <= shown.rfind(b"\x1b[?2004l")  # pasting
    assert shown.rfind(b"\x1b[?25l") <= shown.rfind(b"\x1b[?25h")  # the cursor
    # Before the prompt is shown, the signal has its default action.
    assert terminal.prompt.returncode in (
        {128 + number} if raw else {128 + number, -number}
    )


def test_the_prompt_ends_with_its_terminal(lasting_foo):
    screen = pexpect.spawn(
        sys.executable, ["-m", "clusterkit", "-p", str(lasting_foo.port)], timeout=30
    )
    screen.expect("foo>")
    os.close(screen.child_fd)  # the kernel sends SIGHUP
    _, status = os.waitpid(screen.pid, 0)
    screen.closed = screen.terminated = True
    assert status
