"""`cluster-cli run --workers` as a group of processes, and the actors that it runs."""

from __future__ import annotations

import re

from tests.waiting import TIMEOUT

ACTORS = """
import logging, os, sys, time, trio
from pathlib import Path
from clusterkit import GenServer

NAME = sys.argv[-1]
if Path(f"{NAME}.wrong").exists():
    raise ImportError("a mistake")
if Path(f"{NAME}.dies").exists():
    os.kill(os.getpid(), 9)

class Plain(GenServer):
    async def init(self):
        if Path(f"{NAME}.down").exists():
            raise OSError("the database is down")

    async def terminate(self, reason):
        logging.getLogger("clusterkit.test").info("terminating")
        while Path("hold").exists():
            await trio.sleep(0.01)
        while Path(f"{NAME}.blocks").exists():
            time.sleep(0.01)  # blocks the loop, as a hung worker does
        Path(f"{NAME}.terminated").touch()
"""


class Run:
    """The command, as the leader of a process group."""

    def __init__(self, popen):
        self.popen = popen
        self.log = []

    def ready(self, count):
        return [self.popen.stdout.readline().split() for _ in range(count)]

    def logged(self, pattern, times=1):
        """Wait until so many lines of the log match; return the last match."""
        while True:
            found = [m for line in self.log if (m := re.search(pattern, line))]
            if len(found) >= times:
                return found[times - 1]
            self.log.append(self.popen.stderr.readline())
            assert self.log[-1], "".join(self.log)

    def pid(self, worker, times=1):
        return int(self.logged(rf"worker_started worker={worker} pid=(\d+)", times)[1])

    def end(self):
        """Wait for all its processes, which hold the pipes; return status and output."""
        self.log += self.popen.stderr.readlines()
        return self.popen.wait(TIMEOUT), self.popen.stdout.read()
