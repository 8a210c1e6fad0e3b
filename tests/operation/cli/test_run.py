"""`cluster-cli run`: its output, signals and shutdown."""

from __future__ import annotations

import json
import re
import signal
import sys

import pytest
import trio

from clusterkit.events import MemberDown, MemberLeft, MemberUp, StateUpdated
from tests.operation.cli.conftest import run_here
from tests.signals import insist
from tests.waiting import TIMEOUT

ACTOR = """
import logging, trio
from clusterkit import GenServer, call

class Counter(GenServer):
    def __init__(self):
        self.value = 0

    @call
    async def add(self, n):
        self.value += n
        return self.value

class Clinging(GenServer):
    async def terminate(self, reason):
        print("clinging", flush=True)
        await trio.sleep_forever()

class Fails(GenServer):
    async def init(self):
        raise ValueError("x" * 70_000)  # more than a pipe holds

class Talker(GenServer):
    @call
    async def talk(self, n):
        for _ in range(n):
            logging.getLogger("clusterkit").warning("told %01999d", n)

    async def terminate(self, reason):
        logging.getLogger("clusterkit").warning("told 0")
"""

HASTY = """
from functools import partialmethod
from clusterkit.cli.run import log_lines
from clusterkit.cli.run.log_writer import LogWriter
from actors_of_this_test import Fails, Talker

log_lines.FLUSH_TIMEOUT = 0.5
LogWriter.finish = partialmethod(LogWriter.finish, timeout=0.5)
"""
"""The same actors, in a node that soon gives up a log that nobody reads."""


@pytest.fixture
def run(process, home, monkeypatch):
    """Run a node beside the test, in a folder with actors."""
    monkeypatch.chdir(home)
    (home / "actors_of_this_test.py").write_text(ACTOR)
    (home / "hasty.py").write_text(HASTY)
    return lambda *words: process("run", *words, "--port", "0")


async def test_run_prints_ready_serves_its_actors_and_prints_stopped(run, cli):
    with run("foo", "--actor", "counter=actors_of_this_test:Counter") as foo:
        assert re.fullmatch(r"ready foo@127\.0\.0\.1:\d+ ring=ring", foo.read_line())
        assert (await cli("-p", foo.port, "call", "counter", "add", 5)).data == 5
        foo.signal(signal.SIGTERM)
        ran = foo.wait()
    assert (ran.status, ran.out) == (0, "stopped foo\n")


def test_ctrl_c_shuts_the_node_down_in_good_order(run):
    with run("foo", "--ring", "blue") as foo:
        assert foo.read_line().endswith(" ring=blue")
        foo.signal(signal.SIGINT)
        assert foo.wait().status == 0


def test_a_second_signal_ends_the_node_at_once(run):
    with run("foo", "--actor", "c=actors_of_this_test:Clinging") as foo:
        foo.read_line()
        foo.signal(signal.SIGTERM)
        assert foo.read_line() == "clinging"
        insist(foo.popen, signal.SIGTERM)
        ran = foo.wait()
    assert ran.status == 1
    assert "stopped" not in ran.out
    assert "Traceback" not in ran.err


def logged(node, event):
    """Return the log line of an event; skip the lines before it."""
    while True:
        line = node.popen.stderr.readline()
        assert re.match(
            r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z [A-Z]+ clusterkit", line
        )
        if f" {event} " in line:
            return line


async def test_the_log_is_on_stderr_with_one_event_a_line(run, foo):
    with run("bar", "-p", "0", "--meet", foo.address) as bar:
        line = await trio.to_thread.run_sync(logged, bar, "link_up")
    assert " INFO clusterkit.net link_up peer=foo address=" in line


async def test_a_wrong_cookie_is_logged_with_its_reason(run, cli):
    with run("foo") as foo:
        foo.read_line()
        await cli("-p", foo.port, "-a", "ghost", "ping")
        line = logged(foo, "link_refused")
    assert "clusterkit.net link_refused peer=" in line
    assert "reason=cookie type=INVALID_CHECKSUM" in line
    assert "ghost" not in line


async def test_a_node_lives_on_while_nobody_reads_its_log(run, cli):
    with run("foo", "--actor", "talker=actors_of_this_test:Talker") as foo:
        foo.read_line()
        for _ in range(2):
            ran = await cli("-p", foo.port, "call", "talker", "talk", 1_000)
            assert ran.data is None
        foo.signal(signal.SIGTERM)
        ran = await trio.to_thread.run_sync(foo.wait)  # this reads the log
    assert (ran.status, ran.out) == (0, "stopped foo\n")
    dropped = sum(map(int, re.findall(r" log_dropped lines=(\d+)\n", ran.err)))
    assert dropped > 1_000
    assert ran.err.endswith(" told 0\n")


async def test_a_node_ends_though_nobody_reads_its_log(run, cli):
    with run("foo", "--actor", "talker=hasty:Talker") as foo:
        foo.read_line()
        await cli("-p", foo.port, "call", "talker", "talk", 1_000)
        foo.signal(signal.SIGTERM)
        assert foo.read_line() == "stopped foo"
        assert foo.popen.wait(TIMEOUT) == 0


def test_a_node_that_fails_ends_though_nobody_reads_why(run):
    with run("foo", "--actor", "fails=hasty:Fails") as foo:
        assert foo.popen.wait(TIMEOUT) == 1


def failure(ran):
    assert "Traceback" not in ran.err
    return ran.status, json.loads(ran.out)["error"]["code"]


def test_a_damaged_state_file_is_refused_with_the_remedy(home):
    (home / "state" / "clusterkit" / "ring").mkdir(parents=True)
    (home / "state" / "clusterkit" / "ring" / "foo.state").write_text("{")
    ran = run_here("run", "foo", "--port", 0)
    assert failure(ran) == (1, "state")
    assert "foo.state" in ran.err


def test_an_impossible_state_file_is_named_in_the_error(home):
    (home / "file").write_text("no folder")
    ran = run_here("run", "foo", "--port", 0, "--state", home / "file" / "foo.state")
    assert failure(ran) == (1, "state")
    assert f"cannot keep the ring in {home}/file/foo.state: " in ran.err
    assert "127.0.0.1" not in ran.err


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["foo", "--actor", "x"], "is not name=module:Class"),
        (["foo", "--actor", "a=no_such_module_here:A"], "there is no module"),
        (["b@d"], "node id 'b@d' is not valid"),
        (["foo", "--host", "0.0.0.0"], "advertise"),
        (["foo", "--ring", "b d"], "--ring: 'b d' is not valid"),
    ],
)
def test_an_invalid_setting_has_status_2(words, expected, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path])  # `run` adds the current folder
    ran = run_here("run", *words, "--port", 0)
    assert failure(ran)[0] == 2
    assert expected in ran.err


def test_a_credential_that_may_come_later_has_status_1(monkeypatch, home):
    """systemd starts the node again, unlike after status 2."""
    monkeypatch.delenv("CLUSTERKIT_COOKIE")
    ran = run_here("run", "foo", "--port", 0, "--cookie-file", home / "later")
    assert failure(ran) == (1, "config")
    assert "later: No such file" in ran.err


async def test_the_shutdown_logs_what_it_waits_for(run, cli):
    with run("foo") as foo:
        foo.read_line()
        await cli("-p", foo.port, "cast", "x@ghost@127.0.0.1:1", "y")
        foo.signal(signal.SIGTERM)
        line = next(line for line in foo.popen.stderr if " draining " in line)
        insist(foo.popen, signal.SIGTERM)
        assert foo.wait().status == 1
    assert line.split(" ", 1)[1] == (
        "INFO clusterkit.cluster draining messages=1 peers=ghost seconds=10 "
        "remedy='a second signal ends the node at once'\n"
    )


async def test_on_sigterm_others_see_the_node_end_and_keep_it_in_the_ring(
    run, cli, start_node
):
    kinds = (MemberUp, StateUpdated, MemberLeft, MemberDown)
    async with start_node("foo") as foo, foo.events(*kinds) as events:
        with trio.fail_after(30), run("bar", "--meet", foo.address) as bar:
            assert await anext(events) == MemberUp("bar")
            bar.signal(signal.SIGTERM)
            heard = [await anext(events), await anext(events)]
            ran = await trio.to_thread.run_sync(bar.wait)
        assert len((await cli("-p", foo.port, "nodes")).data) == 2
    assert heard == [StateUpdated("bar", "_status", "ending"), MemberLeft("bar")]
    assert ran.status == 0
    assert ran.out.endswith("stopped bar\n")


def test_a_second_node_of_the_same_name_is_told_the_process_of_the_first(process):
    with process("run", "foo", "--port", 0) as first:
        first.read_line()
        ran = run_here("run", "foo", "--port", 0)
    assert failure(ran) == (1, "state_in_use")
    assert (
        f"foo runs already, as process {first.popen.pid}; stop it, or choose another "
        "name" in ran.err
    )


def test_a_used_state_file_is_reported_with_the_process_that_uses_it(process, home):
    state = ("--port", 0, "--state", home / "shared.state")
    with process("run", "foo", *state) as first:
        first.read_line()
        ran = run_here("run", "bar", *state)
    expected = f"process {first.popen.pid} uses {home / 'shared.state'}; stop it"
    assert expected in ran.err
