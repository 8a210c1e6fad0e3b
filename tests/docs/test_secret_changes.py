"""Clients, a prompt and a script outlast the manual's changes of cookie and certificates.

Open connections would hide a mistake, so each node restarts afterwards.
"""

from __future__ import annotations

import re
import shlex
import ssl
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from .checkouts import ROOT, Checkout, clean_environment
from .follower import RUN, Follower, commands, steps
from .terminal import TIMEOUT, Terminal

pytestmark = pytest.mark.timeout(300)

PYTHON = shlex.quote(sys.executable)
CLIENTS = shlex.quote(str(Path(__file__).with_name("lasting_clients.py")))


class Operator:
    """Follows a page, while programs use the nodes that the page has started."""

    def __init__(self, home: Path, stack: ExitStack) -> None:
        program = home / "bin" / "cluster-cli"
        program.parent.mkdir()
        program.write_text(f'#!/bin/sh\nexec {PYTHON} -m clusterkit "$@"\n')
        program.chmod(0o700)
        self._home, self._stack = home, stack
        self._env = clean_environment() | {
            "HOME": str(home),
            "XDG_STATE_HOME": str(home),
        }
        self._env.pop("CLUSTERKIT_COOKIE", None)
        self._follower = stack.enter_context(
            closing(Follower(Checkout(home, self._env), home))
        )
        self.follow = self._follower.follow

    def start(self, text: str, nodes: str, options: str = "") -> None:
        """Follow the text that starts the nodes, and connect the programs."""
        self.follow(text)
        typed = [
            c for kind, block in steps(text) if kind == "sh" for c in commands(block)
        ]
        self._nodes = {run[1]: run[0] for run in map(RUN.fullmatch, typed) if run}
        tool = f"bin/cluster-cli -p 7022 {options}"
        self._clients = self._open(f"{PYTHON} {CLIENTS} {nodes}")
        self._tools = [self._open(tool), self._open(f"cat | {tool}")]
        self._tools[0].wait_for("foo>")
        self._check("foo")

    def restart_each_node(self) -> None:
        for name, command in self._nodes.items():
            self._follower.stop(name)
            self.follow(f"```sh\n{command}\n```\n")
            self._check(name)

    def _check(self, node: str) -> None:
        type_until_pong(self._clients, node)
        for tool in self._tools:
            type_until_pong(tool, "ping")

    def _open(self, command: str) -> Terminal:
        terminal = Terminal(self._follower.with_ports(command), self._home, self._env)
        return self._stack.enter_context(closing(terminal))


def type_until_pong(terminal: Terminal, line: str) -> None:
    deadline = time.monotonic() + TIMEOUT
    while True:
        seen = len(terminal.text)
        terminal.type(f"{line}\r")
        while not (answer := re.search("pong|not connected to", terminal.text[seen:])):
            assert terminal.read(), terminal.text
            assert time.monotonic() < deadline, terminal.text
        if answer[0] == "pong":
            return
        time.sleep(0.1)  # noqa: TID251


@pytest.fixture
def operator(tmp_path):
    with ExitStack() as stack:
        yield Operator(tmp_path, stack)


def parts(name: str, separator: str) -> list[str]:
    return re.split(separator, (ROOT / "docs/how-to" / name).read_text("utf-8"))


def test_the_rotation_of_the_cookie(operator, tmp_path):
    start, rotation, _ = parts("security.md", "For each step|<!-- test: stop bar -->")
    operator.start(start, "foo@127.0.0.1:7022 bar@127.0.0.1:7023")
    old = (tmp_path / ".clusterkit.cookie").read_text()
    operator.follow(rotation)
    assert old not in (tmp_path / ".clusterkit.cookie").read_text()
    operator.restart_each_node()


def test_the_renewal_and_the_change_of_the_ca(operator, tmp_path):
    start, changes, _ = parts("tls.md", "## Renew certificates|## TLS in Kubernetes")
    (options,) = re.findall("--tls-cert tool.*", start)
    operator.start(start, "foo@127.0.0.1:7022", options)
    old = (tmp_path / "ca.pem").read_text()
    for kind, block in steps(changes):
        operator.follow(
            f"```{kind}\n{block}bin/cluster-cli -p 7022 ping {options}\n```\n"
        )
        operator.restart_each_node()
    new = (tmp_path / "ca.pem").read_text()
    assert (new.count(ssl.PEM_HEADER), old in new) == (1, False)
