"""`in_process` in this process, on each front and in a simulation."""

import asyncio
import logging
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import ContextVar

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from clusterkit import (
    DurableEntity,
    GenServer,
    Rejected,
    aio,
    blocking,
    call,
    create_cluster,
    in_process,
    saga,
    task,
)
from clusterkit.errors import ConfigError, RemoteFault
from clusterkit.processes import calls, child, children
from clusterkit.processes.group import ProcessGroup
from clusterkit.testing import simulated
from tests.fronts.aio.running import on_asyncio
from tests.fronts.processes import work
from tests.promises import Promise
from tests.waiting import TIMEOUT, eventually

FAILURES = {
    "rejects": (Rejected, "no"),
    "has a bug": (KeyError, "key"),
    "exits": (ChildProcessError, r"SystemExit\(3\)"),
    "raises what cannot arrive": (ChildProcessError, "TwoPartsError.*catch it"),
    "returns a generator": (TypeError, "result.*return plain data"),
    "returns what cannot arrive": (TypeError, "result.*return plain data"),
}


@contextmanager
def own_pool(cores):
    pool = children.ChildPool(lambda: cores)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(calls, "CHILDREN", pool)
        yield
    trio.run(eventually, lambda: pool._free_cores == cores)  # successors have started
    pool.stop_idle()


@pytest.fixture(autouse=True, scope="module")
def two_cores():
    with own_pool(2):
        yield


@pytest.fixture
def one_new_child():
    with own_pool(1):
        yield


@pytest.fixture
def two_new_children():
    with own_pool(2):
        yield


async def check_outcomes(in_process):
    mine = [1]
    assert await in_process(work.append, mine, item=2) == [1, 2]
    assert mine == [1]
    large = os.urandom(3_000_000)
    assert await in_process(bytes, large) == large
    for how, (error, text) in FAILURES.items():
        with pytest.raises(error, match=text):
            await in_process(work.misbehave, how)
    with pytest.raises(KeyError) as caught:
        await in_process(work.misbehave, "has a bug")
    assert "in misbehave" in str(caught.value.__cause__)
    for wrong in [lambda: 1], [id, threading.Lock()]:
        with pytest.raises(TypeError, match="top level of a module"):
            await in_process(*wrong)
    with pytest.raises(TypeError, match="plain `def`"):
        await in_process(check_outcomes)


async def test_outcomes_on_trio_and_the_child_stays():
    model = await in_process(work.model)
    await check_outcomes(in_process)
    assert await in_process(work.model) == model != work.model()


@on_asyncio
async def test_outcomes_on_asyncio():
    await check_outcomes(aio.in_process)
    assert await aio.in_process(os.getpid) != os.getpid()


@simulated(seeds=[0])
async def test_a_simulation_has_the_same_outcomes_in_place(sim):
    await check_outcomes(in_process)
    await aio.run(check_outcomes, aio.in_process)
    assert await in_process(os.getpid) == os.getpid()
    assert await aio.run(aio.in_process, os.getpid) == os.getpid()


def test_threads_and_loops_share_the_cores():
    ways = [
        lambda: blocking.in_process(os.getpid),
        lambda: trio.run(in_process, os.getpid),
        lambda: asyncio.run(aio.in_process(os.getpid)),
    ]
    with ThreadPoolExecutor(9) as threads:
        pids = set(threads.map(lambda way: way(), ways * 20))
    assert len(pids) <= 2
    assert os.getpid() not in pids


def test_the_function_of_another_front_names_the_right_one():
    async def block():
        blocking.in_process(os.getpid)

    for run in trio.run, lambda main: asyncio.run(main()):
        with pytest.raises(ConfigError, match="await in_process"):
            run(block)
    with pytest.raises(ConfigError, match=r"use clusterkit\.in_process"):
        trio.run(aio.in_process, os.getpid)
    with pytest.raises(ConfigError, match=r"use aio\.in_process"):
        asyncio.run(in_process(os.getpid))


@Promise("child-fails-alone")
async def test_a_death_fails_only_its_own_call(tmp_path):
    file = tmp_path / "pids"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(in_process, work.until_deleted, file)
        await eventually(file.exists)
        with pytest.raises(ChildProcessError, match="status 9"):
            await in_process(os._exit, 9)
        with pytest.raises(ChildProcessError, match="status 1"):
            await in_process(work.misbehave, "panics")
        file.unlink()

    idle = await in_process(os.getpid)
    os.kill(idle, signal.SIGKILL)
    await eventually(lambda: not work.is_running(idle))
    assert await in_process(os.getpid) != idle


@Promise("cancel-kills-child")
async def test_the_end_of_a_node_kills_a_busy_child(tmp_path):
    class Solver(GenServer):
        @call(time_limit=0.01)
        async def briefly(self):
            await in_process(work.hold_the_gil, tmp_path / "early")

        @call
        async def add(self):
            return await in_process(sum, [1, 2])

        @task
        async def solve(self, run):
            await in_process(work.hold_the_gil, file)

        @call
        async def begin(self):
            await self.solve.start()

    file, actors = tmp_path / "pids", {"solver": Solver}
    async with create_cluster("a", port=0, cookie="test", actors=actors) as node:
        with pytest.raises(RemoteFault, match="time_limit"):
            await node.call("solver", "briefly")
        await node.call("solver", "begin")
        await eventually(file.exists)
        assert await node.call("solver", "add", timeout=60) == 3
    await eventually(lambda: not any(map(work.is_running, work.announced(file))))


@Promise("cancel-kills-child")
@on_asyncio
async def test_cancelled_calls_free_their_cores(tmp_path):
    files = [tmp_path / str(n) for n in range(4)]
    tasks = [asyncio.create_task(aio.in_process(work.hold_the_gil, f)) for f in files]
    last = asyncio.create_task(aio.in_process(abs, -1))
    while not (files[0].exists() and files[1].exists()):
        await asyncio.sleep(0.005)
    for each in tasks:
        each.cancel()
    assert await last == 1
    pids = [pid for file in files for pid in work.announced(file)]
    assert len(pids) == 4
    while any(map(work.is_running, pids)):
        await asyncio.sleep(0.005)


async def cancel_when(condition, *call):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(in_process, *call)
        await eventually(condition)
        nursery.cancel_scope.cancel()


@Promise("cancel-spares-imports")
@pytest.mark.usefixtures("one_new_child")
async def test_a_cancel_before_the_function_spares_the_child(tmp_path):
    file, ran = tmp_path / "pid", tmp_path / "ran"
    await cancel_when(file.exists, work.touch, ran, work.Slow(file))
    (pid,) = work.announced(file)
    file.unlink()
    assert await in_process(os.getpid) == pid
    assert not ran.exists()


@Promise("cancel-spares-imports")
@pytest.mark.usefixtures("one_new_child")
async def test_a_cancel_amid_a_large_argument_spares_the_child(tmp_path):
    pid = await in_process(os.getpid)
    os.kill(pid, signal.SIGSTOP)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(in_process, work.touch, tmp_path / "ran", bytes(5_000_000))
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    os.kill(pid, signal.SIGCONT)
    assert await in_process(os.getpid) == pid
    assert not (tmp_path / "ran").exists()


@Promise("child-fails-alone")
@pytest.mark.parametrize("end", ["dies", "hangs"])
@pytest.mark.usefixtures("one_new_child")
async def test_imports_that_never_end_fail_no_other_call(tmp_path, monkeypatch, end):
    file = tmp_path / "pid"
    if end == "hangs":
        monkeypatch.setattr(child, "IMPORT_LIMIT", 0.01)
    await cancel_when(file.exists, id, work.Slow(file))
    (pid,) = work.announced(file)
    if end == "dies":
        os.kill(pid, signal.SIGKILL)
    assert await in_process(os.getpid) != pid
    assert not work.is_running(pid)


@Promise("children-recover")
@pytest.mark.usefixtures("one_new_child")
async def test_the_successor_of_a_killed_child_imports_in_advance(tmp_path):
    loads, runs = tmp_path / "loads", tmp_path / "runs"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(in_process, work.until_deleted, runs, work.Slow(loads))
        await eventually(loads.exists)
        loads.unlink()
        await eventually(runs.exists)
        nursery.cancel_scope.cancel()
    await eventually(loads.exists)
    (successor,) = work.announced(loads)
    loads.unlink()
    assert await in_process(os.getpid) == successor
    assert work.announced(runs) != [successor]


async def test_imports_for_a_cancelled_call_hold_only_their_own_core(tmp_path):
    file = tmp_path / "pid"
    await cancel_when(file.exists, id, work.Slow(file))
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(in_process, os.getpid)
    file.unlink()


@pytest.mark.usefixtures("one_new_child")
def test_a_function_begins_while_the_loop_of_its_caller_is_busy(tmp_path):
    async def main():
        call = asyncio.create_task(aio.in_process(work.touch, tmp_path / "ran"))
        await asyncio.sleep(0)
        trio.run(eventually, (tmp_path / "ran").exists)
        await call

    asyncio.run(main())


@pytest.mark.usefixtures("one_new_child")
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
async def test_a_fork_waits_for_the_start_of_a_successor(tmp_path, monkeypatch):
    def start(*args):
        events.append("begun")
        forking.wait(TIMEOUT)
        group = ProcessGroup(*args)
        events.append("started")
        return group

    await in_process(os.getpid)
    events, forking, file = [], threading.Event(), tmp_path / "pid"
    monkeypatch.setattr(child, "ProcessGroup", start)
    await cancel_when(file.exists, work.until_deleted, file)
    await eventually(lambda: events)
    forking.set()
    if not (pid := os.fork()):
        os._exit(len(events))
    _, status = await trio.to_thread.run_sync(os.waitpid, pid, 0)
    assert os.waitstatus_to_exitcode(status) == 2
    assert await in_process(abs, -1) == 1


@pytest.mark.usefixtures("two_new_children")
async def test_all_idle_children_end_but_the_last_used(tmp_path, monkeypatch):
    monkeypatch.setattr(children, "IDLE_LIMIT", 0.01)
    file = tmp_path / "pid"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(in_process, work.until_deleted, file)
        await eventually(file.exists)
        (last,), spare = work.announced(file), await in_process(os.getpid)
        file.unlink()
    await eventually(lambda: not work.is_running(spare))
    assert await in_process(os.getpid) == last


@pytest.mark.parametrize(("chosen", "seen"), [(None, "1"), ("8", "8")])
@pytest.mark.usefixtures("one_new_child")
def test_a_child_computes_on_one_thread_by_default(monkeypatch, chosen, seen):
    monkeypatch.delenv("OMP_NUM_THREADS", raising=False)
    if chosen:
        monkeypatch.setenv("OMP_NUM_THREADS", chosen)
    assert blocking.in_process(os.getenv, "OMP_NUM_THREADS") == seen
    assert os.getenv("OMP_NUM_THREADS") == chosen


@pytest.mark.usefixtures("one_new_child")
async def test_a_call_returns_after_its_records_are_logged(tmp_path, caplog, capfd):
    def add_request(record):
        record.request = request.get(None)
        return True

    (request := ContextVar("request")).set(7)
    caplog.set_level(logging.INFO, "work")
    caplog.handler.addFilter(add_request)
    try:
        await in_process(work.log_in_many_ways, tmp_path / "log")
    finally:
        caplog.handler.removeFilter(add_request)
    own, rows, holds, parts, failed = caplog.records
    assert (tmp_path / "log").read_text() == f"{own.getMessage()}\n"
    assert (rows.msg, rows.args, rows.row, rows.request) == ("%d rows", (2,), [1], 7)
    assert holds.args[1]["password"] == "a"  # so a filter can hide it
    assert holds.getMessage().startswith(
        "holds Fraction(1, 2) {'password': 'a', 'in': [P"
    )
    assert parts.getMessage() == "2 parts"
    assert "in misbehave" in failed.exc_text
    assert capfd.readouterr().err == "in a fork\n"


@pytest.mark.usefixtures("one_new_child")
async def test_a_child_logs_between_calls_and_before_its_death(tmp_path, caplog):
    file = tmp_path / "pid"
    await in_process(work.log_later, file, 500)
    await eventually(file.exists)
    file.unlink()
    await eventually(lambda: len(caplog.records) == 500)
    with pytest.raises(ChildProcessError):
        await in_process(work.log_and_die)
    await eventually(lambda: caplog.messages[-1] == "last words")


@on_asyncio
async def test_handlers_on_asyncio(tmp_path):
    class Solver(aio.GenServer):
        @call(time_limit=0.01)
        async def briefly(self):
            await aio.in_process(work.hold_the_gil, tmp_path / "pids")

        @call
        async def add(self):
            return await aio.in_process(sum, [1, 2])

    options = {"port": 0, "cookie": "test"}
    async with aio.create_cluster("a", actors={"solver": Solver}, **options) as node:
        with pytest.raises(RemoteFault, match="time_limit"):
            await node.call("solver", "briefly")
        assert await node.call("solver", "add", timeout=60) == 3


@pytest.mark.usefixtures("own_names")
async def test_a_step_is_retried_after_the_death_of_its_child(tmp_path):
    tries = [(os._exit, 1), (abs, -42)]

    class Parser(DurableEntity[None], kind="parser"):
        @saga(public=True)
        async def parse(self, run) -> int:
            return await run.step("parse", self.compute)

        async def compute(self) -> int:
            return await in_process(*tries.pop(0))

    options = {"port": 0, "cookie": "test", "store": tmp_path / "db"}
    async with create_cluster("a", entities=[Parser], **options) as node:
        parser = node.entity(Parser, "one").within(60)
        await parser.post(Parser.parse)
        assert await parser.result(Parser.parse) == 42


@Promise("children-recover")
@on_asyncio
@pytest.mark.usefixtures("one_new_child")
async def test_calls_begin_in_order_unless_they_waited_for_a_cancelled_one(tmp_path):
    async def order_after_a_cancel(*, is_waiting):
        file, order = tmp_path / str(is_waiting), []

        async def ask(number):
            order.append(await aio.in_process(abs, number))

        hanging = asyncio.create_task(aio.in_process(work.until_deleted, file))
        while not file.exists():
            await asyncio.sleep(0.005)
        if not is_waiting:
            hanging.cancel()
            await asyncio.wait([hanging])
        tasks = [asyncio.create_task(ask(number)) for number in range(4)]
        await asyncio.sleep(0)
        tasks.pop(2).cancel()
        hanging.cancel()
        await asyncio.gather(*tasks)
        return order

    assert await order_after_a_cancel(is_waiting=True) == [3, 1, 0]
    assert await order_after_a_cancel(is_waiting=False) == [0, 1, 3]
