"""Fixtures for tests of the command line: nodes, and ways to run commands on them."""

from __future__ import annotations

import io
import json
import os
import signal
import sys
from contextlib import (
    ExitStack,
    contextmanager,
    redirect_stderr,
    redirect_stdout,
    suppress,
)
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from subprocess import DEVNULL, PIPE, Popen

import pytest
import trio

from clusterkit import Config, create_cluster
from clusterkit.cli.client import Destination, _connected, open_client
from clusterkit.cli.main import main
from clusterkit.names import Address
from tests.operation.cli.workers import ACTORS, Run
from tests.waiting import TIMEOUT

ROOT = Path(__file__).parents[3]
COOKIE = "monster"


@dataclass(frozen=True)
class Ran:
    """The exit status and the output of a command."""

    status: int
    out: str
    err: str

    @property
    def json(self):
        return json.loads(self.out)

    @property
    def data(self):
        assert self.json["ok"] is True, self
        return self.json["data"]

    @property
    def code(self):
        assert self.json["ok"] is False, self
        return self.json["error"]["code"]


class Terminal(io.StringIO):
    """Text output that claims to be a terminal."""

    def isatty(self):
        return True


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    """A temporary home folder, with the cookie in the environment."""
    return _at_home(monkeypatch, tmp_path)


@pytest.fixture(autouse=True)
def _keep_frozen(monkeypatch):
    """`run` in this process would look for garbage among all tests, for a second each time."""
    monkeypatch.setattr("gc.unfreeze", lambda: None)


def _at_home(monkeypatch, folder):
    monkeypatch.setenv("HOME", str(folder))
    monkeypatch.setenv("XDG_STATE_HOME", str(folder / "state"))
    monkeypatch.setenv("CLUSTERKIT_COOKIE", COOKIE)
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([str(ROOT), *_python_path()]))
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.setenv("PROMPT_TOOLKIT_NO_CPR", "1")
    return folder


def _python_path():
    return [path for path in [os.environ.get("PYTHONPATH")] if path]


@pytest.fixture
def start_node():
    """Run a node in this process: `async with start_node("foo") as node`."""
    # Tests insert members that do not exist: do not wait for them at the end.
    config = Config(drain_timeout=0.2)
    return partial(create_cluster, port=0, cookie=COOKIE, rfactor=3, config=config)


@pytest.fixture
async def foo(start_node):
    async with start_node("foo") as node:
        yield node


@pytest.fixture
def destination():
    """Return a function that gives the `Destination` of a node in this process."""

    def make(node, **options):
        address = Address(node.host, node.port)
        return Destination(address=address, cookies=(COOKIE.encode(),), **options)

    return make


@pytest.fixture
async def client(foo, destination):
    async with open_client(destination(foo)) as client:
        yield client


def run_here(*words, terminal=False):
    """Run `cluster-cli` in this process, which saves the start of a Python."""
    out = Terminal() if terminal else io.StringIO()
    err = io.StringIO()
    with redirect_stdout(out), redirect_stderr(err):
        status = main([str(word) for word in words])
    return Ran(status, out.getvalue(), err.getvalue())


@pytest.fixture
def cli():
    """Run `cluster-cli` in a thread of this process: `await cli("-p", …)`."""

    async def run(*words, terminal=False):
        call = partial(run_here, *words, terminal=terminal)
        return await trio.to_thread.run_sync(call)

    return run


@pytest.fixture
def time_to_connect(monkeypatch):
    """Let a short `--timeout` limit only the command; connecting may be slow here."""
    monkeypatch.setattr(
        "clusterkit.cli.client._connected",
        lambda to, *rest: _connected(replace(to, timeout=TIMEOUT), *rest),
    )


@pytest.fixture
def at_foo(cli, foo):
    """Run a command on foo: `await at_foo("nodes")`."""
    return partial(cli, "-p", foo.port)


@pytest.fixture
def program():
    """Run `cluster-cli` in its own process until it ends."""

    async def run(*words, **options):
        command = [sys.executable, "-m", "clusterkit", *map(str, words)]
        with trio.fail_after(TIMEOUT):
            done = await trio.run_process(
                command,
                capture_stdout=True,
                capture_stderr=True,
                check=False,
                **{"stdin": b"", **options},
            )
        return Ran(done.returncode, done.stdout.decode(), done.stderr.decode())

    return run


class Process:
    """A `cluster-cli` process that runs beside a synchronous test."""

    def __init__(self, popen):
        self.popen = popen
        self.line = ""

    def read_line(self):
        """Wait for the next line of its output."""
        self.line = self.popen.stdout.readline().rstrip("\n")
        return self.line

    @property
    def port(self):
        """The port of a node that has printed its `ready` line."""
        return int(self.line.split()[1].rpartition(":")[2])

    def signal(self, number):
        self.popen.send_signal(number)

    def wait(self):
        """Wait until it ends; return its status and the rest of its output."""
        out, err = self.popen.communicate(timeout=TIMEOUT)
        return Ran(self.popen.returncode, out, err)


@contextmanager
def _process(*words):
    command = [sys.executable, "-m", "clusterkit", *map(str, words)]
    pipes = {"stdin": DEVNULL, "stdout": PIPE, "stderr": PIPE, "text": True}
    with Popen(command, **pipes) as popen:
        try:
            yield Process(popen)
        finally:
            if popen.poll() is None:
                popen.kill()


@pytest.fixture(scope="module")
def lasting_foo(tmp_path_factory):
    """A node that all tests of a module share, if they do not change it."""
    with ExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:
            _at_home(patch, tmp_path_factory.mktemp("lasting"))
            node = stack.enter_context(_process("run", "foo", "--port", 0))
        node.read_line()
        yield node


@pytest.fixture
def process():
    """Run `cluster-cli` beside the test: `with process("run", "foo") as p`."""
    return _process


@pytest.fixture
def run(home, monkeypatch):
    monkeypatch.chdir(home)
    (home / "worker_actors.py").write_text(ACTORS)

    def kill(popen):
        if popen.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(popen.pid, signal.SIGKILL)

    with ExitStack() as stack:

        def start(workers, *words):
            command = [sys.executable, "-m", "clusterkit", "run", "foo", "--port", "0"]
            command += ["--actor", "a=worker_actors:Plain", "--workers", str(workers)]
            pipes = {"stdin": DEVNULL, "stdout": PIPE, "stderr": PIPE, "text": True}
            popen = Popen([*command, *words], **pipes, start_new_session=True)
            stack.enter_context(popen)
            stack.callback(kill, popen)
            return Run(popen)

        yield start


@pytest.fixture
def piped(at_foo, monkeypatch):
    """Run the program in this process, with these bytes in a pipe as its input."""

    async def run(data, *words):
        reader, writer = os.pipe()
        os.write(writer, data)
        os.close(writer)
        with os.fdopen(reader) as stdin:
            monkeypatch.setattr(sys, "stdin", stdin)
            monkeypatch.setattr("clusterkit.cli.prompt.pipe.STDIN", reader)
            return await at_foo(*words)

    return run
