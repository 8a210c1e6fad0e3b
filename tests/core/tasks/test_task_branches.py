"""The branches of a task and its turns, and a task that does not end."""

import pytest
import trio

from clusterkit.errors import CallingSelf
from tests.core.tasks.workers import Worker, logged, stubborn, worker
from tests.unit.nodes import virtual


async def in_branch(function, *args):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(function, *args)


@pytest.mark.parametrize("error", [KeyError(), ExceptionGroup("", [KeyError()])])
@virtual
async def test_the_crash_of_a_turn_is_logged_once_also_as_a_group(caplog, error):
    async def fails(self, run):
        async with run.turn():
            raise error

    async def wrapped(self, run):
        try:
            await fails(self, run)
        except KeyError as inner:
            raise ExceptionGroup("", [inner]) from None

    async with worker() as (_, ref, _):
        await ref.call(Worker.begin, wrapped)
        await trio.sleep(1)
    assert (len(logged(caplog, "actor_crashed")), logged(caplog, "task_failed")) == (
        1,
        [],
    )


@virtual
async def test_only_the_branches_that_a_turn_starts_are_in_it():
    async def ping(self):
        await trio.sleep(1)
        try:
            self.log.append(await self.ref.call(Worker.ping))
        except CallingSelf:
            self.log.append("refused")

    async def branches(self, run):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ping, self)
            async with run.turn():
                await in_branch(in_branch, ping, self)
                await trio.sleep(1)
                nursery.start_soon(ping, self)  # it outlasts the turn

    async with worker() as (_, ref, log):
        await ref.call(Worker.begin, branches)
        await trio.sleep(4)
        assert log == ["refused", "pong", "pong", "done"]


@pytest.mark.parametrize(("drain_timeout", "limit"), [(0.5, 0.25), (4, 1)])
@virtual
async def test_a_cancelled_task_has_at_least_a_quarter_second(
    caplog, drain_timeout, limit
):
    async with worker(config={"drain_timeout": drain_timeout}) as (node, ref, _):
        await ref.call(Worker.begin, stubborn, "k")
        await node.stop("w")
        await trio.sleep(10)
    [line] = logged(caplog, "task_abandoned")
    assert (line["actor"], line["task"]) == ("w", "work")
    assert (
        f"work['k'] still runs {limit} s after it was cancelled, and waits at"
        in str(line["error"])
    )
