"""Signals that come while a node starts count as they do later."""

from __future__ import annotations

import signal
import sys
from contextlib import ExitStack
from subprocess import PIPE, Popen

import pytest

from tests.waiting import TIMEOUT

ACTORS = """
import sys, trio
from clusterkit import GenServer

class Waits(GenServer):
    async def init(self):
        print("init", flush=True)
        await trio.to_thread.run_sync(sys.stdin.read, abandon_on_cancel=True)

class Clings(GenServer):
    async def init(self):
        print("init", flush=True)
        with trio.CancelScope(shield=True):
            await trio.sleep_forever()
"""

SLOW_MODULE = """
import time
print("import", flush=True)
time.sleep(60)
"""

PROGRAM = """
import os, sys

class Signals:
    # Sends a signal when a module of clusterkit is about to be imported.
    def find_spec(self, name, path, target=None):
        if name == "clusterkit.actors":
            os.kill(os.getpid(), int(os.environ["SIGNAL"]))

sys.meta_path.insert(0, Signals())
from clusterkit.cli.main import main
sys.exit(main())
"""


@pytest.fixture
def start(home, monkeypatch):
    """Run `cluster-cli` in a folder with actors; its modules may send a signal."""
    monkeypatch.chdir(home)
    (home / "actors_at_start.py").write_text(ACTORS)
    (home / "slow_at_start.py").write_text(SLOW_MODULE)
    (home / "cluster-cli").write_text(PROGRAM)
    with ExitStack() as stack:

        def run(*words, number=0):
            monkeypatch.setenv("SIGNAL", str(int(number)))
            command = [sys.executable, home / "cluster-cli", *words]
            pipes = {"stdin": PIPE, "stdout": PIPE, "stderr": PIPE, "text": True}
            process = stack.enter_context(Popen(command, **pipes))
            stack.callback(process.kill)
            return process

        yield run


def run_node(start, actor, **options):
    return start("run", "foo", "--port", "0", "--actor", f"slow={actor}", **options)


def test_sigterm_ends_a_node_whose_actor_starts(start):
    node = run_node(start, "actors_at_start:Waits")
    assert node.stdout.readline() == "init\n"
    node.send_signal(signal.SIGTERM)
    assert node.stdout.readline() == "stopped foo\n"
    assert node.wait(TIMEOUT) == 0


def test_a_second_signal_ends_a_node_that_starts_at_once(start):
    node = run_node(start, "actors_at_start:Clings")
    assert node.stdout.readline() == "init\n"
    while node.poll() is None:
        node.send_signal(signal.SIGTERM)
    assert node.returncode == 1


def test_sigterm_ends_a_node_whose_modules_are_imported(start):
    node = run_node(start, "slow_at_start:Any")
    assert node.stdout.readline() == "import\n"
    node.send_signal(signal.SIGTERM)
    assert node.wait(TIMEOUT) == 0


def test_sigterm_ends_a_node_while_clusterkit_itself_is_imported(start):
    node = run_node(start, "actors_at_start:Waits", number=signal.SIGTERM)
    out, err = node.communicate(timeout=TIMEOUT)
    assert (node.returncode, out, err) == (0, "", "")


def test_a_sigterm_that_is_blocked_while_python_starts_ends_the_node(start):
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    try:
        node = run_node(start, "actors_at_start:Waits")  # it inherits the mask
        node.send_signal(signal.SIGTERM)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
    assert node.wait(TIMEOUT) == 0


def test_sigterm_at_the_start_of_another_command_has_its_default_action(start):
    command = start("--version", number=signal.SIGTERM)
    assert command.wait(TIMEOUT) == -signal.SIGTERM


@pytest.mark.parametrize("early", [True, False])
def test_a_sighup_at_the_start_reloads_the_cookies(start, home, monkeypatch, early):
    monkeypatch.delenv("CLUSTERKIT_COOKIE")
    cookies = home / ".clusterkit.cookie"
    cookies.write_text("first\n")
    cookies.chmod(0o600)
    node = run_node(start, "actors_at_start:Waits", number=signal.SIGHUP * early)
    assert node.stdout.readline() == "init\n"
    if not early:
        node.send_signal(signal.SIGHUP)
    cookies.write_text("second\nfirst\n")
    node.stdin.close()  # `init` returns
    assert node.stdout.readline().startswith("ready ")
    while " cookies_changed " not in (line := node.stderr.readline()):
        assert line
    node.send_signal(signal.SIGTERM)
    assert node.wait(TIMEOUT) == 0
