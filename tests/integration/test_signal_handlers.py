"""`serve_forever` borrows the program's signals, and leaves those of children alone."""

import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, multiprocessing, os, signal, sys, threading, time
from contextlib import asynccontextmanager
import trio, uvloop
import clusterkit
from clusterkit import aio, blocking
from signal import SIGHUP, SIGINT, SIGTERM, SIGUSR1

HERE = {"port": 0, "cookie": "monster"}
fork = multiprocessing.get_context("fork")

def end_children():
    for number in [SIGTERM, SIGHUP] * 5:
        child = fork.Process(target=time.sleep, args=(30,))
        child.start()
        os.kill(child.pid, number)  # it may not have run yet
        child.join()
        assert child.exitcode == -number
    assert not signal.pthread_sigmask(signal.SIG_BLOCK, ())

@asynccontextmanager
async def serving(*nodes):
    tasks = [asyncio.create_task(node.serve_forever()) for node in nodes]
    await asyncio.sleep(0)
    yield tasks
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)

async def on_asyncio(run_in):
    loop, came = asyncio.get_running_loop(), asyncio.Queue()

    async def reaches_program(number):
        os.kill(os.getpid(), number)
        assert await came.get() == number and came.empty()

    async with (
        aio.create_cluster("a", **HERE, run_in=run_in) as a,
        aio.create_cluster("b", **HERE, run_in=run_in) as b,
    ):
        before = [signal.getsignal(n) for n in (SIGTERM, SIGINT, SIGHUP)]
        async with serving(a, b):
            loop.add_signal_handler(SIGUSR1, came.put_nowait, SIGUSR1)
            end_children()
            await reaches_program(SIGUSR1)
        assert [signal.getsignal(n) for n in (SIGTERM, SIGINT, SIGHUP)] == before
        await reaches_program(SIGUSR1)

        async with serving(a):
            loop.add_signal_handler(SIGHUP, came.put_nowait, SIGHUP)
        await reaches_program(SIGHUP)

        loop.add_signal_handler(SIGTERM, came.put_nowait, SIGTERM)  # as a web server does
        child = fork.Process(target=signal.raise_signal, args=(SIGTERM,))
        child.start()
        child.join()
        await reaches_program(SIGUSR1)
        assert (a.phase, b.phase) == ("running", "running")

        async with serving(a, b) as tasks:
            await reaches_program(SIGUSR1)
            os.kill(os.getpid(), SIGTERM)
            await asyncio.gather(*tasks)
        assert came.empty() and "running" not in (a.phase, b.phase)
        await reaches_program(SIGTERM)

async def on_trio():
    async with clusterkit.create_cluster("a", **HERE) as node, trio.open_nursery() as nursery:
        await nursery.start(node.serve_forever)
        end_children()
        assert node.phase == "running"
        os.kill(os.getpid(), SIGTERM)
    assert signal.getsignal(SIGTERM) is signal.SIG_DFL

def on_threads():
    phases = []

    def work():
        while signal.getsignal(SIGHUP) is signal.SIG_DFL:
            os.sched_yield()
        try:
            end_children()
            phases.append(node.phase)
        finally:
            os.kill(os.getpid(), SIGTERM)

    with blocking.create_cluster("a", **HERE) as node:
        threading.Thread(target=work).start()
        node.serve_forever()
    assert phases == ["running"] and signal.getsignal(SIGTERM) is signal.SIG_DFL
"""

FRONTS = {
    "loop": "asyncio.run(on_asyncio('loop'))",
    "thread": "asyncio.run(on_asyncio('thread'))",
    "uvloop": "uvloop.run(on_asyncio('loop'))",
    "trio": "trio.run(on_trio)",
    "blocking": "on_threads()",
}


@pytest.mark.parametrize("front", FRONTS)
def test_each_signal_reaches_only_its_own_process_and_handler(front):
    done = subprocess.run(
        [sys.executable, "-W", "ignore", "-c", PROGRAM + FRONTS[front]],
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
