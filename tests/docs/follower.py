"""Follows a page: types its commands, and looks whether what it shows is true.

A block marked `save=` is written to that file.
Every line of an `sh` block is a command, typed in a terminal. `run` and `uvicorn`
get one of their own and go on; a command without a subcommand is a prompt, left
again by `exit`. A `text` block shows what the command before it prints: its lines, in
that order, others between them, `…` for anything. If it begins with `foo> `, its
lines with that prompt are typed there. What a page says in prose
stands in a comment that is not shown: `<!-- test: stop bar -->` presses Ctrl-C
where bar runs, `<!-- test: kill uvicorn -->` sends SIGKILL, and
`<!-- test: status 1 -->` expects the next block to fail so.
`<!-- test: eventually -->` repeats the command before the next `text` block
until it prints that. After `<!-- test: background baz -->` the next command
goes on in a terminal of its own, as the node baz. After `<!-- test: no-output -->`
the `text` blocks up to the next command are not compared with anything.
"""

from __future__ import annotations

import os
import re
import socket
import time
from typing import TYPE_CHECKING

from .pages import FENCE
from .terminal import TIMEOUT, Terminal

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from .checkouts import Checkout

STEP = re.compile(rf"{FENCE.pattern}|<!-- test: (.*?) -->", FENCE.flags)
PORTS = (7022, 7023, 7024, 8000)
"""What the pages use; replaced, as they may be in use here."""
RUN = re.compile(r"(?:bin/)?cluster-cli run (\w+) .*")
PROMPT = re.compile(r"(?:bin/)?cluster-cli( -p \d+)?")
AT_PROMPT = "foo> "
SKIPPED = "bin/test"
"""It would run this very test."""


class Follower:
    """One newcomer, with a checkout and a home folder.

    Args:
        checkout: Where the commands are typed.
        home: The home folder, for the cookie and the state files.
    """

    def __init__(self, checkout: Checkout, home: Path) -> None:
        self._checkout = checkout
        hidden = {"CLUSTERKIT_COOKIE", "XDG_STATE_HOME", "XDG_CONFIG_HOME"}
        environment = {k: v for k, v in checkout.env.items() if k not in hidden}
        path = f"{checkout.path / 'bin'}:{environment.get('PATH', os.defpath)}"
        self._ports = dict(zip(map(str, PORTS), map(str, free_ports()), strict=True))
        self._env = environment | {"HOME": str(home), "PATH": path, "no_proxy": "*"}
        self._env["UVICORN_PORT"] = self._ports["8000"]
        self._running: dict[str, Terminal] = {}
        self._ended: list[Terminal] = []
        self._status = 0
        self._repeats = False
        self._background = ""
        self._command = ""
        self._last: Terminal | None = None

    def follow(self, page: str) -> None:
        """Do all that a page says."""
        for kind, text in steps(page):
            if kind.startswith("save="):
                file = self._checkout.path / kind.removeprefix("save=")
                file.write_text(self.with_ports(text), encoding="utf-8")
            elif kind == "sh":
                for command in commands(text):
                    self._type(command)
                self._status = 0
            elif kind == "text" and self._last is not None:
                wanted = [*filter(str.strip, self.with_ports(text).splitlines())]
                if text.startswith(AT_PROMPT):
                    wanted = self._type_at_prompt(wanted)
                self._repeat_until(wanted)
                self._compare(wanted, self._last)
            elif kind == "test":
                self._obey(text)

    def stop(self, name: str) -> None:
        """Press Ctrl-C where a node or uvicorn runs."""
        self._last = terminal = self._running.pop(name)
        self._ended.append(terminal)
        terminal.press_ctrl_c()
        assert terminal.end() == 0, terminal.text
        last = "shutdown complete" if name == "uvicorn" else f"stopped {name}"
        assert last in terminal.text

    def close(self) -> None:
        """End what still runs."""
        for terminal in [*self._running.values(), *self._ended]:
            terminal.close()

    def with_ports(self, text: str) -> str:
        """Return a text with this newcomer's ports in place of those of the pages."""
        return re.sub(r"\b(702[234]|8000)\b", lambda match: self._ports[match[0]], text)

    def _type(self, command: str) -> None:
        self._command, node = command, RUN.fullmatch(command)
        if node:
            terminal = self._running[node[1]] = self._open(command)
            terminal.wait_for(f"ready {node[1]}@")
        elif self._background:
            self._running[self._background] = self._open(command)
            self._background = ""
        elif command.startswith("uvicorn "):
            terminal = self._running["uvicorn"] = self._open(command)
            terminal.wait_for("Uvicorn running on")
        elif command == "bin/cluster-cli demo":
            self._watch_the_demo()
        elif not command.startswith(SKIPPED):
            terminal = self._open(command)
            self._ended.append(terminal)
            if PROMPT.fullmatch(command):
                terminal.wait_for("foo>")
                terminal.type("exit\r")
            assert terminal.end() == self._status, f"{command}:\n{terminal.text}"

    def _type_at_prompt(self, lines: list[str]) -> list[str]:
        """Open the prompt again, and type the commands; return the other lines."""
        terminal = self._open(self._command)
        self._ended.append(terminal)
        terminal.wait_for("foo>")
        typed = [line for line in lines if line.startswith(AT_PROMPT)]
        for line in [*typed, "exit"]:
            terminal.type(f"{line.removeprefix(AT_PROMPT)}\r")
        assert terminal.end() == 0, terminal.text
        return [line for line in lines if line not in typed]

    def _open(self, command: str) -> Terminal:
        self._last = Terminal(self.with_ports(command), self._checkout.path, self._env)
        return self._last

    def _watch_the_demo(self) -> None:
        """Run it without a terminal, where it does not end in a prompt."""
        run = self._checkout.cli("demo")
        assert run.returncode == 0, run.stdout + run.stderr
        assert run.stdout.endswith("\ndemo: ok\n")

    def _obey(self, directive: str) -> None:
        verb, _, word = directive.partition(" ")
        if verb == "status":
            self._status = int(word)
        elif verb == "eventually":
            self._repeats = True
        elif verb == "background":
            self._background = word
        elif verb == "no-output":
            self._last = None
        elif verb == "kill":
            self._running.pop(word).close()
        else:
            assert verb == "stop", directive
            self.stop(word)

    def _repeat_until(self, wanted: list[str]) -> None:
        deadline = time.monotonic() + TIMEOUT
        while self._repeats and time.monotonic() < deadline:
            if first_missing(wanted, self._ended[-1].text) is None:
                break
            self._type(self._command)
        self._repeats = False

    def _compare(self, wanted: list[str], terminal: Terminal) -> None:
        """Look for the lines of a page in what was printed, or is being printed."""
        while missing := first_missing(wanted, terminal.text):
            more = terminal.read()
            assert more, f"no {missing!r} in what was printed:\n{terminal.text}"


def steps(page: str) -> Iterator[tuple[str, str]]:
    """Yield what a page says to do: a kind, and a text."""
    for match in STEP.finditer(page):
        if match[5] is not None:
            yield "test", match[5]
        elif marks := match[3].split():
            saved = (mark for mark in marks if mark.startswith("save="))
            yield next(saved, marks[0]), match[4]


def commands(block: str) -> list[str]:
    """Return the commands of an `sh` block."""
    joined = block.replace("\\\n", " ")
    return [line.strip() for line in joined.splitlines() if line.strip()]


def first_missing(wanted: list[str], printed: str) -> str | None:
    """Return the first line that was not printed after those before it."""
    lines = iter(printed.splitlines())
    for line in wanted:
        pattern = re.escape(squeezed(line)).replace("…", ".*")
        if not any(re.fullmatch(pattern, squeezed(printed)) for printed in lines):
            return line
    return None


def squeezed(line: str) -> str:
    return " ".join(line.split())


def free_ports() -> list[int]:
    """Return as many free ports as the pages use."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in PORTS]
    try:
        return [sock.getsockname()[1] for sock in sockets]
    finally:
        for sock in sockets:
            sock.close()
