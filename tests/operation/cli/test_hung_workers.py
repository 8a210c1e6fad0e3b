"""The supervisor of `run --workers` kills a worker that hangs, and no other."""

from __future__ import annotations

import json
import os
import signal
import socket
import sys
from contextlib import asynccontextmanager
from math import inf
from subprocess import DEVNULL, PIPE, Popen

import pytest
import trio

from clusterkit.cli.output.printer import Output
from clusterkit.cli.run.reloader import Reloader
from clusterkit.cli.run.settings import run_settings
from clusterkit.cli.run.supervisor import WorkerSupervisor
from tests.operation.cli.workers import Run
from tests.promises import Promise
from tests.unit.nodes import virtual_with_io

REPORT = {"address": "foo@127.0.0.1:1", "port": 1, "url": None, "line": "ready"}


class Process:
    """Stands for the process of a worker, which only SIGKILL ends."""

    def __init__(self, end):
        self.end, self.killed, self.killed_at = end, trio.Event(), None

    def say(self, **message):
        self.end.sendall(json.dumps(message).encode() + b"\n")

    async def beat(self, seconds, *, every=1, grace=0):
        for _ in range(seconds // every):
            await trio.sleep(every)
            self.say(grace=grace)

    def send_signal(self, number):
        if number == signal.SIGKILL and not self.killed.is_set():
            self.killed_at = trio.current_time()
            self.killed.set()

    async def wait(self):
        await self.killed.wait()
        return -signal.SIGKILL


@pytest.fixture
def attended(home):
    @asynccontextmanager
    async def attend(cls=WorkerSupervisor, address=None):
        values = {"name": "foo", "workers": 1}
        supervisor = cls(run_settings(values, print), values, Output())
        [worker] = supervisor._workers
        ours, theirs = socket.socketpair()
        with ours, theirs:
            worker.process, worker.address = Process(theirs), address
            async with trio.open_nursery() as nursery:
                nursery.start_soon(supervisor._attend, worker, worker.process, ours)
                yield supervisor, worker.process
                nursery.cancel_scope.cancel()

    return attend


def events(caplog):
    return [r.event for r in caplog.records if r.levelname != "INFO"]


@pytest.mark.parametrize(("stuck_after", "limit"), [(1, 60), (60, 60), (200, 200)])
@virtual_with_io
async def test_a_silent_worker_is_named_and_then_killed(
    attended, caplog, monkeypatch, stuck_after, limit
):
    monkeypatch.setenv("CLUSTERKIT_CONFIG_STUCK_AFTER", str(stuck_after))
    async with attended() as (_, process):
        process.say(**REPORT, grace=0)
        await trio.sleep(500)
    assert process.killed_at == limit
    assert events(caplog) == ["worker_silent", "killing_workers"]


@virtual_with_io
async def test_a_slow_worker_stays(attended):
    async with attended() as (_, process):
        process.say(**REPORT, grace=0)
        await process.beat(500, every=50)
    assert process.killed_at is None


@pytest.mark.parametrize("is_stopping", [False, True])
@virtual_with_io
async def test_a_pause_of_the_machine_is_no_hang(attended, caplog, is_stopping):
    async with attended() as (supervisor, process):
        process.say(**REPORT, grace=0)
        if is_stopping:
            supervisor._end()
        await process.beat(2)
        trio.lowlevel.current_clock().jump(300)
        await process.beat(10, every=5)
    assert (process.killed_at, events(caplog)) == (None, [])


@pytest.mark.parametrize("case", ["breakpoint", "turned off"])
@virtual_with_io
async def test_silence_that_is_no_hang(attended, caplog, monkeypatch, case):
    if case == "turned off":
        monkeypatch.setenv("CLUSTERKIT_CONFIG_STUCK_AFTER", str(inf))
    async with attended(Reloader if case == "breakpoint" else WorkerSupervisor) as (
        _,
        process,
    ):
        process.say(**REPORT, grace=0)
        await trio.sleep(200)
    assert (process.killed_at, events(caplog)) == (None, [])


@virtual_with_io
async def test_the_first_start_may_take_any_time(attended, caplog):
    async with attended() as (_, process):
        await trio.sleep(200)
        process.say(**REPORT, grace=0)
        await process.beat(5)
    assert (process.killed_at, events(caplog)) == (None, [])


@virtual_with_io
async def test_a_restart_that_hangs_is_killed_and_the_next_has_longer(attended, caplog):
    async with attended(address=REPORT["address"]) as (supervisor, first):
        await first.wait()
        [worker] = supervisor._workers
        worker.process, worker.silence = Process(first.end), 0
        await supervisor._kill_if_silent(worker)
    assert (first.killed_at, worker.process.killed_at) == (60, 60 + 180)
    assert events(caplog) == ["worker_not_ready", "killing_workers"] * 2


@Promise("task-gets-grace")
@pytest.mark.parametrize("cls", [WorkerSupervisor, Reloader])
@pytest.mark.parametrize("grace", [None, 0, 120])
@virtual_with_io
async def test_a_shutdown_has_its_time_and_the_grace_of_tasks(attended, cls, grace):
    async with attended(cls) as (supervisor, process):
        supervisor._end()
        if grace is not None:  # otherwise it hangs in its start
            process.say(**REPORT, grace=grace)
            await process.beat(19 + grace, grace=grace)
        await process.wait()
    assert process.killed_at == 19.5 + (grace or 0)


HASTY = """
import sys
from clusterkit.cli.main import main
from clusterkit.cli.run import supervisor
supervisor.LONGEST_SILENCE = supervisor.CLOSE_TIME = 0
sys.exit(main())
"""


def test_a_real_worker_that_hangs_is_replaced_and_holds_up_no_shutdown(home):
    words = [sys.executable, "-c", HASTY, "run", "foo", "--port", "0", "--workers", "2"]
    env = {"CLUSTERKIT_CONFIG_STUCK_AFTER": "5", "CLUSTERKIT_CONFIG_DRAIN_TIMEOUT": "1"}
    pipes = {"stdin": DEVNULL, "stdout": PIPE, "stderr": PIPE, "text": True}
    with Popen(words, **pipes, env=os.environ | env, start_new_session=True) as popen:
        try:
            command = Run(popen)
            command.ready(2)
            os.kill(command.pid(r"foo\.2"), signal.SIGSTOP)
            command.logged(r"worker_ready worker=foo\.2", 2)
            os.kill(command.pid(r"foo\.2", 2), signal.SIGSTOP)
            popen.terminate()
            assert command.end() == (1, "")
        finally:
            if popen.returncode is None:
                os.killpg(popen.pid, signal.SIGKILL)
    assert sum("killing_workers worker=foo.2 " in line for line in command.log) == 2
    assert sum("worker_started worker=foo " in line for line in command.log) == 1
