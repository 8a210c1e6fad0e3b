"""The hook of a task that runs outside the mailbox: in a stop, or in a cancel."""

import pytest
import trio

from clusterkit import Rejected, task
from clusterkit.errors import RemoteFault
from tests.core.tasks.workers import (
    Worker,
    cancel,
    forever,
    instance,
    logged,
    second,
    worker,
)
from tests.unit.nodes import virtual


async def stop_before_two_hooks(error):
    async def fail(self, run):
        raise error

    async def stop(self):
        await self.node.stop("w")
        await trio.sleep(2)

    async with worker() as (node, ref, log):
        instance(node).hook = fail
        for key in "ab":
            await ref.call(Worker.begin, second, key)
        await ref.call(Worker.do, stop)
        await trio.sleep(1)
    return log


@virtual
async def test_a_hook_that_fails_during_a_stop_is_a_crash_and_the_last_hook(caplog):
    assert await stop_before_two_hooks(ValueError) == ["a done", "terminate ValueError"]
    assert [line["event"] for line in logged(caplog, "actor_crashed")] == ["ended"]


@virtual
async def test_a_hook_that_exits_during_a_stop_ends_the_node(caplog):
    with pytest.RaisesGroup(SystemExit, allow_unwrapped=True, flatten_subgroups=True):
        await stop_before_two_hooks(SystemExit)
    assert not logged(caplog, "actor_crashed")


@virtual
async def test_two_cancels_in_one_handler_both_wait_for_the_one_hook():
    async def slow(self, run):
        await trio.sleep(1)
        self.log.append("hook ended")

    async def cancel_once(self):
        seen.append(await cancel(self))

    async def cancel_twice(self):
        async with trio.open_nursery() as nursery:
            for _ in range(2):
                nursery.start_soon(cancel_once, self)

    seen = []
    async with worker() as (node, ref, _):
        instance(node).hook = slow
        await ref.call(Worker.begin, forever)
        await ref.call(Worker.do, cancel_twice)
    assert seen == [(["finally", "cancelled", "hook ended"], False)] * 2


@virtual
async def test_a_crash_leaves_out_the_hook_of_a_task_that_has_ended_before():
    async def crash(self):
        await trio.sleep(2)
        raise ValueError

    async with worker() as (_, ref, log):
        await ref.call(Worker.begin, second)
        with pytest.raises(RemoteFault):
            await ref.call(Worker.do, crash)
        await trio.sleep(1)
        assert log == ["terminate ValueError"]


@virtual
async def test_a_task_without_a_hook_ends_while_a_handler_runs(caplog):
    class Hookless(Worker):
        @task
        async def bare(self, run):
            await trio.sleep(1)
            raise Rejected

    async def watch(self):
        for key in "", "cancelled":
            await self.bare[key].start()
        await self.bare["cancelled"].cancel()
        before = self.bare.keys
        await trio.sleep(2)
        return before, self.bare.keys

    async with worker(Hookless) as (_, ref, _):
        assert await ref.call(Worker.do, watch) == (("",), ())
    [line] = [r for r in caplog.records if getattr(r, "event", "") == "task_failed"]
    assert (line.levelname, line.fields.get("key")) == ("ERROR", None)
