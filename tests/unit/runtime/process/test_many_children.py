"""A supervisor does the same work for each child, however many it has."""

from __future__ import annotations

import sys
from contextlib import contextmanager

import pytest
import trio

from clusterkit import GenServer, Supervisor
from clusterkit.errors import NameTaken
from tests.bench.children import CASES, life
from tests.unit.nodes import alone, virtual


@contextmanager
def counted_lines():
    """Count the lines that supervision runs; yield a function that reads the count."""
    lines = 0

    def trace(frame, event, _):
        nonlocal lines
        lines += 1
        is_ours = frame.f_code.co_filename.endswith(("strategy.py", "supervised.py"))
        return trace if is_ours else None

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        yield lambda: lines
    finally:
        sys.settrace(before)


@pytest.mark.parametrize("case", CASES, ids=str)
def test_a_start_a_restart_and_a_stop(case):
    with counted_lines() as lines:
        few, many = (life(*case, count, lines) for count in (10, 60))
    assert many < 1.1 * few


@virtual
async def test_starts_that_wait_for_each_other():
    class Child(GenServer):
        async def init(self):
            await trio.lowlevel.checkpoint()

    class Pool(Supervisor):
        strategy = "rest_for_one"

        def __init__(self, count):
            self.count = count

        async def init(self):
            async with trio.open_nursery() as nursery:
                for _ in range(self.count):
                    nursery.start_soon(self.start_child, None, Child)
                    nursery.start_soon(self.fail_to_start)

        async def fail_to_start(self):
            with pytest.raises(NameTaken):
                await self.start_child(self.name, Child)

    work = []
    async with alone() as node:
        for count in (8, 40):
            with counted_lines() as lines:
                await node.start(None, Pool, count)
            work.append(lines() / count)
    assert work[1] < 1.2 * work[0]
