"""The command line on pseudo-terminals, and in real shells."""

from __future__ import annotations

import os
import pty
import re
import select
import shutil
import sys
import termios
import time
from contextlib import contextmanager
from subprocess import Popen

import pexpect
import pyte
import pytest

from clusterkit.cli.commands.shell_completion import script
from tests.waiting import TIMEOUT, until

COLUMNS, LINES = 100, 30
BOTH = {"dimensions": (LINES, COLUMNS), "encoding": "utf-8", "timeout": 30}


class Screen:
    """A program on a pseudo-terminal, and the content of its screen."""

    def __init__(self, *words):
        self._screen = pyte.HistoryScreen(COLUMNS, LINES, history=1_000)
        self._stream = pyte.Stream(self._screen)
        command = ["-m", "clusterkit", *map(str, words)]
        self.child = pexpect.spawn(
            sys.executable, command, env=dict(os.environ), **BOTH
        )
        self.child.logfile_read = self

    def write(self, text):
        self._stream.feed(text)

    def flush(self):
        """Do nothing; pexpect needs it of a log file."""

    @property
    def lines(self):
        return [line.rstrip() for line in self._screen.display if line.strip()]

    def until(self, pattern):
        """Wait until the screen shows a text; return its last line."""
        deadline = time.monotonic() + 30
        while not any(re.search(pattern, line) for line in self.lines):
            self.read(deadline)
        return self.lines[-1]

    def until_prompt(self, prompt="foo>"):
        """Wait until the last line is an empty prompt."""
        deadline = time.monotonic() + 30
        while not self.lines or self.lines[-1] != prompt:
            self.read(deadline)

    def type(self, line):
        """Type a line at an empty prompt; return when the next prompt appears."""
        self.until_prompt()
        self.child.send(line)
        self.until(re.escape(f"foo> {line}"))
        self.child.send("\r")
        self.until_prompt()

    def read(self, deadline):
        assert time.monotonic() < deadline, "\n".join(self.lines)
        try:
            self.child.read_nonblocking(4_096, timeout=1)
        except pexpect.TIMEOUT:
            return

    def end(self):
        """Wait until the program ends; return its exit status."""
        self.child.expect(pexpect.EOF)
        self.child.close()
        return self.child.exitstatus


SETUPS = {
    "bash": ("--norc", "source ./_cluster-cli"),
    "zsh": ("-f", "fpath=($PWD $fpath); autoload compinit; compinit -uD"),
}


def install(shell, folder):
    if shutil.which(shell) is None:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"{shell} is missing")
    (folder / "settings.toml").touch()
    (folder / "_cluster-cli").write_text(script(shell))


LEAVES = "\x1b[?1049l"
HOSTILE = "\x1b]0;owned\x07"


class Terminal:
    """A command on a terminal that outlives it."""

    def __init__(self, words):
        self.ours, self.theirs = pty.openpty()
        termios.tcsetwinsize(self.theirs, (24, 140))
        self.before = termios.tcgetattr(self.theirs)
        self.shown, self.seen = b"", 0
        self.process = Popen(
            # A test run in the background ignores some signals.
            [
                "env",
                "--default-signal",
                sys.executable,
                "-m",
                "clusterkit",
                *map(str, words),
            ],
            start_new_session=True,
            **dict.fromkeys(("stdin", "stdout", "stderr"), self.theirs),
        )

    def read(self):
        while select.select([self.ours], [], [], 0)[0]:
            self.shown += os.read(self.ours, 65536)
        return self.shown.decode(errors="ignore")

    async def expect(self, pattern):
        found = await until(lambda: re.compile(pattern).search(self.read(), self.seen))
        self.seen = found.end()

    def type(self, keys):
        os.write(self.ours, keys.encode())

    async def status(self):
        """Wait until the command has ended and the terminal is as before."""
        await until(lambda: self.read() and self.process.poll() is not None)
        await until(
            lambda: self.read().rfind("\x1b[?1049h") <= self.read().rfind(LEAVES)
        )
        assert termios.tcgetattr(self.theirs) == self.before
        assert "Traceback" not in self.read()
        assert HOSTILE not in self.read()
        return self.process.returncode


@contextmanager
def terminal(node, *words):
    tty = Terminal(["-p", node.port, "--timeout", TIMEOUT, *words])
    try:
        yield tty
    finally:
        tty.process.kill()
        tty.process.wait(TIMEOUT)
        os.close(tty.ours)
        os.close(tty.theirs)
