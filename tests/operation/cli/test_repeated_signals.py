"""A request to stop that arrives twice within a moment is one request."""

from __future__ import annotations

import signal
import subprocess
import sys
from math import inf

import pytest
import trio

from clusterkit.node.signals import until_second_signal
from tests.waiting import TIMEOUT

ACTOR = """
import os, signal, time, trio
from clusterkit import GenServer

class Twice(GenServer):
    async def init(self):
        self.send_after(0.05, "stop")

    async def handle_info(self, message):
        if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL or not os.path.exists("go"):
            self.send_after(0.05, message)
        elif os.path.exists("parent"):
            for _ in range(2):
                os.kill(os.getppid(), signal.SIGTERM)
                time.sleep(0.02)  # or the system may merge the two signals
        else:
            os.kill(os.getpid(), signal.SIGTERM)

    async def terminate(self, reason):
        os.kill(os.getpid(), signal.SIGTERM)
        time.sleep(0.6)  # so that this loop reads the signal only after the moment
        await trio.sleep(0.05)
        print("terminated", flush=True)
"""

PROGRAMS = {
    "trio": """
import trio, clusterkit
async def main():
    async with clusterkit.create_cluster(**OPTIONS) as node:
        await node.serve_forever()
trio.run(main)
""",
    "aio": """
import asyncio
from clusterkit import aio
async def main():
    async with aio.create_cluster(**OPTIONS, run_in="loop") as node:
        await node.serve_forever()
asyncio.run(main())
""",
    "blocking": """
from clusterkit import blocking
with blocking.create_cluster(**OPTIONS) as node:
    node.serve_forever()
""",
}

HEAD = """
from twice import Twice
OPTIONS = dict(name="a", host="127.0.0.1", port=0, cookie="test", actors={"a": Twice})
"""

RUN = ["-m", "clusterkit", "run", "a", "--port", "0", "--actor", "a=twice:Twice"]


@pytest.mark.parametrize("front", [*PROGRAMS, "run", "workers"])
def test_the_shutdown_goes_on(home, front):
    (home / "twice.py").write_text(ACTOR)
    if front in PROGRAMS:
        words = ["-c", HEAD + PROGRAMS[front]]
    elif front == "workers":
        words = [*RUN, "--workers", "1"]
        (home / "parent").touch()
    else:
        words = RUN
    with subprocess.Popen(
        [sys.executable, *words], cwd=home, stdout=subprocess.PIPE, text=True
    ) as popen:
        try:
            if front not in PROGRAMS:
                assert popen.stdout.readline().startswith("ready")
            (home / "go").touch()
            assert popen.wait(TIMEOUT) == 0
            assert popen.stdout.readline() == "terminated\n"
        finally:
            popen.kill()


LAST_WORDS = """
import os, signal
from clusterkit import GenServer
from clusterkit.node import early_signals

early_signals.REPEAT_TIME = 600  # a busy machine does not outlast the moment

class Last:
    def __del__(self, kill=os.kill, pid=os.getpid(), numbers=(signal.SIGTERM, signal.SIGINT)):
        for number in numbers:  # Python has dropped its handlers by now
            kill(pid, number)

class Idle(GenServer): ...

last = Last()
"""


def test_a_repeated_signal_does_not_kill_a_process_that_exits(home):
    (home / "last.py").write_text(LAST_WORDS)
    words = [sys.executable, *RUN[:-1], "a=last:Idle"]
    with subprocess.Popen(words, cwd=home, stdout=subprocess.PIPE, text=True) as popen:
        try:
            assert popen.stdout.readline().startswith("ready")
            popen.terminate()
            assert popen.wait(TIMEOUT) == 0
        finally:
            popen.kill()


async def test_only_a_later_signal_is_a_second_request(autojump_clock):
    send, signals = trio.open_memory_channel(inf)

    async def operator():
        for seconds, number in [(0, "TERM"), (0.4, "INT"), (0.6, "HUP"), (1, "TERM")]:
            await trio.sleep(seconds)
            await send.send(signal.Signals[f"SIG{number}"])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(operator)
        await until_second_signal(signals)
        assert trio.current_time() == 2
