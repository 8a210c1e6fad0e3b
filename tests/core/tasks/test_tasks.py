"""`@task` on a named actor: start, hook, cancel, turns, and the end of the actor."""

from __future__ import annotations

import re
from contextlib import suppress
from functools import partial
from math import inf
from random import Random

import pytest
import trio

from clusterkit import Rejected, Supervisor, TaskRunning
from clusterkit.errors import ActorDown, CallingSelf, CallTimeout, RemoteFault
from tests.core.tasks.workers import (
    Worker,
    cancel,
    forever,
    instance,
    logged,
    second,
    stubborn,
    worker,
)
from tests.promises import Promise
from tests.unit.nodes import alone, statistics_of, virtual

LIMIT = 2.5  # a quarter of `drain_timeout`


def restarts(node):
    return statistics_of(node, "w").restarts


async def running(self):
    return self.work.running


# Start and hook.


@Promise("start-refuses-running-task")
@Promise("hook-gets-outcome")
@virtual
async def test_a_task_runs_beside_the_handlers_and_reports_to_its_hook():
    async with worker() as (node, ref, log):
        await ref.call(Worker.begin, second)
        assert await ref.call(Worker.do, running)
        with pytest.raises(
            TaskRunning, match=r"task work is running already.* its end$"
        ):
            await ref.call(Worker.begin, second)
        await trio.sleep(0.5)
        assert node._runtime.local("w").tasks.statistics() == [("work", "", 1, 0.5)]
        await trio.sleep(1)
        assert not await ref.call(Worker.do, running)
        assert (log, instance(node).last.result) == (["done"], "result")
        assert restarts(node) == 0


@Promise("hook-gets-outcome")
@virtual
async def test_a_task_that_raises_is_logged_and_the_actor_lives_on(caplog):
    async def fails(self, run):
        raise KeyError("lost")

    async with worker() as (node, ref, log):
        await ref.call(Worker.begin, fails, "k")
        await trio.sleep(1)
        assert (log, restarts(node)) == (["k failed"], 0)
        assert isinstance(instance(node).last.error, KeyError)
    [line] = logged(caplog, "task_failed")
    assert (line["actor"], line["task"], line["key"]) == ("w", "work", "k")


@virtual
async def test_keys_run_at_the_same_time():
    async def cancel_b(self):
        await self.work["b"].cancel()
        return self.work.keys, self.work.running

    async with worker() as (_, ref, log):
        for key in "abc":
            await ref.call(Worker.begin, second, key)
        assert await ref.call(Worker.do, cancel_b) == (("a", "c"), False)
        await trio.sleep(1.1)
        assert sorted(log) == ["a done", "b cancelled", "c done"]


@Promise("task-writes-between-handlers")
@virtual
async def test_a_task_counts_as_running_until_its_hook_which_may_start_it_again():
    async def outlast(self):
        await trio.sleep(2)
        return self.work.running, [*self.log]

    async def again(self, run):
        self.hook = None
        await self.work.start(second)

    async with worker() as (node, ref, log):
        instance(node).hook = again
        await ref.call(Worker.begin, second)
        assert await ref.call(Worker.do, outlast) == (True, [])
        await trio.sleep(2)
        assert log == ["done", "done"]


@virtual
async def test_an_error_in_the_hook_crashes_the_actor(caplog):
    async def fails(self, run):
        raise ValueError

    async with worker() as (node, ref, log):
        instance(node).hook = fails
        await ref.call(Worker.begin, second)
        await ref.call(Worker.begin, forever, "other")
        await trio.sleep(2)
        assert (log, restarts(node)) == (["done", "finally", "terminate ValueError"], 1)
    assert [line["event"] for line in logged(caplog, "actor_crashed")] == ["ended"]


# Cancel.


@Promise("hook-gets-outcome")
@Promise("cancel-stops-task")
@pytest.mark.parametrize("handler", [Worker.do, Worker.beside], ids=repr)
@virtual
async def test_cancel_returns_after_the_task_and_its_hook(handler):
    async with worker() as (_, ref, log):
        assert await ref.call(handler, cancel) == ([], False)
        await ref.call(Worker.begin, forever)
        assert await ref.call(handler, cancel) == (["finally", "cancelled"], False)
        await trio.sleep(1)
        assert log == ["finally", "cancelled"]


@virtual
async def test_cancel_runs_the_hook_of_a_task_that_has_just_ended_once():
    async def late(self):
        await trio.sleep(2)
        return await cancel(self)

    async with worker() as (_, ref, log):
        await ref.call(Worker.begin, second)
        assert await ref.call(Worker.do, late) == (["done"], False)
        await trio.sleep(1)
        assert log == ["done"]


@virtual
async def test_a_hook_that_fails_in_cancel_crashes_the_actor_even_if_that_is_caught():
    async def fails(self, run):
        raise Rejected

    async with worker() as (node, ref, _):
        instance(node).hook = fails
        await ref.call(Worker.begin, forever)
        with pytest.raises(Rejected):
            await ref.call(Worker.do, cancel)
        await trio.sleep(1)
        assert restarts(node) == 1


@virtual
async def test_a_task_may_cancel_itself_and_others_also_in_a_turn():
    async def cancels(self, run):
        async with run.turn():
            await self.work["a"].cancel()
            await self.work.cancel()
            await trio.sleep(1)
            self.log.append("turn ends")
        await trio.sleep_forever()

    async with worker() as (_, ref, log):
        await ref.call(Worker.begin, forever, "a")
        await ref.call(Worker.begin, cancels)
        await trio.sleep(2)
        assert log == ["finally", "a cancelled", "turn ends", "cancelled"]


@pytest.mark.parametrize("handler", [Worker.do, Worker.beside], ids=repr)
@virtual
async def test_a_task_that_ignores_cancel_crashes_its_actor(handler, caplog):
    async with worker() as (node, ref, log):
        await ref.call(Worker.begin, stubborn)
        began = trio.current_time()
        with pytest.raises((RemoteFault, ActorDown), match="TimeoutError"):
            await ref.call(handler, cancel)
        assert trio.current_time() - began == pytest.approx(LIMIT)
        await trio.sleep(10)
        assert (log, restarts(node)) == (["terminate TimeoutError"], 1)
    error = logged(caplog, "actor_crashed")[0]["error"]
    assert re.search(r"work still runs 2\.5 s after .* at .*workers\.py", error)


# Turns.


@Promise("task-writes-between-handlers")
@virtual
async def test_a_turn_excludes_handlers_and_other_turns():
    async def section(self):
        self.log.append("in")
        await trio.sleep(1)
        self.log.append("out")

    async def turns(self, run):
        for _ in range(2):
            async with run.turn():
                await section(self)

    async with worker() as (_, ref, log):
        await ref.call(Worker.begin, turns, "a")
        await ref.call(Worker.begin, turns, "b")
        for _ in range(2):
            await ref.call(Worker.do, section)
        await trio.sleep(5)
        assert [each for each in log if "done" not in each] == ["in", "out"] * 6


@virtual
async def test_an_error_in_a_turn_crashes_the_actor_even_if_the_task_catches_it(caplog):
    async def fails(self, run):
        with suppress(ValueError):
            async with run.turn():
                raise ValueError
        await forever(self, run)

    async def leaves(self, run):
        async with run.turn():
            raise KeyError

    async with worker() as (_, ref, log):
        for function in fails, leaves:
            await ref.call(Worker.begin, function)
            await trio.sleep(1)
        assert log == ["finally", "terminate ValueError", "terminate KeyError"]
    assert [line["event"] for line in logged(caplog, "actor_crashed")] == ["work"] * 2
    assert not logged(caplog, "task_failed")


@virtual
async def test_a_timeout_may_end_the_wait_for_a_turn_but_not_the_turn(caplog):
    async def impatient(self, run):
        for _ in range(2):
            with trio.move_on_after(2):
                async with run.turn():
                    self.log.append("in")
                    await trio.sleep(5)
            self.log.append("timeout")

    async def busy(self):
        await self.work.start(impatient)
        await trio.sleep(3)

    async with worker() as (_, ref, log):
        await ref.call(Worker.do, busy)
        await trio.sleep(5)
        assert (log[:2], log[-1]) == (["timeout", "in"], "terminate RuntimeError")
    error = logged(caplog, "actor_crashed")[0]["error"]
    assert re.search(r"work was cut short by Cancelled\w* at \S+\.py:\d+", error)


@virtual
async def test_cancel_lets_an_open_turn_end():
    async def slow(self, run):
        async with run.turn():
            await trio.sleep(2 * LIMIT)
            self.log.append("turn ends")
        await trio.sleep_forever()

    async def soon(self):
        await self.work.start(slow)
        await trio.sleep(1)
        return await cancel(self)

    async with worker() as (_, ref, _):
        answer = await ref.within(10).call(Worker.beside, soon)
        assert answer == (["turn ends", "cancelled"], False)


@Promise("cancel-stops-task")
@virtual
async def test_a_cancelled_task_gets_no_turn_while_its_canceller_has_the_actor():
    async def shielded(self, run):
        try:
            await trio.sleep(1)
        finally:
            with trio.CancelScope(shield=True):
                async with run.turn():
                    self.log.append("turn")

    async def start_and_cancel(self):
        for pause in 0.5, 2:  # before it asks for the turn, and while it waits for it
            await self.work.start(shielded)
            await trio.sleep(pause)
            await self.work.cancel()

    async with worker() as (node, ref, log):
        await ref.call(Worker.do, start_and_cancel)
        await trio.sleep(5)
        assert (log, restarts(node)) == (["cancelled"] * 2, 0)


@virtual
async def test_what_would_wait_for_ever_raises():
    async def misuses(self, run):
        assert await self.ref.call(Worker.ping) == "pong"
        with pytest.raises(RuntimeError, match="a task has no caller"):
            _ = self.caller
        async with run.turn():
            with pytest.raises(CallingSelf):
                await self.ref.call(Worker.ping)
            with pytest.raises(RuntimeError, match="in a turn or a handler already"):
                await run.turn().__aenter__()
            await self.work["a"].start(calls)
            await trio.sleep(1)

    async def calls(self, run):  # it is not in the turn that has started it
        await self.ref.call(Worker.ping)

    async def hook(self, run):
        with pytest.raises(RuntimeError, match="has ended, so it gets no turn"):
            await run.turn().__aenter__()

    async with worker() as (node, ref, log):
        instance(node).hook = hook
        await ref.call(Worker.begin, misuses)
        await trio.sleep(2)
        assert (sorted(log), restarts(node)) == (["a done", "done"], 0)


@virtual
async def test_only_a_turn_that_hangs_is_logged_as_stuck(caplog):
    async def hangs(self, run):
        await trio.sleep(5)
        for _ in range(10):
            async with run.turn():
                await trio.sleep(0.5)
        assert not logged(caplog, "handler_stuck")
        async with run.turn():
            await trio.sleep(3)

    async with worker(config={"stuck_after": 2}) as (_, ref, log):
        await ref.call(Worker.begin, hangs)
        await trio.sleep(14)
        assert log == ["done"]
    [line] = logged(caplog, "handler_stuck")
    assert (line["handler"], "test_tasks.py" in line["at"]) == ("work", True)


@virtual
async def test_a_cycle_of_calls_through_a_turn_is_named():
    async def back(self):
        with suppress(CallTimeout):
            await self.node.ref(Worker, "w").within(9).call(Worker.ping)

    async def calls(self, run):
        async with run.turn():
            try:
                await self.node.call("other", "do", back)
            except CallTimeout as error:
                self.log.append(str(error))

    async with worker() as (node, ref, log):
        await node.start("other", Worker, [])
        await ref.call(Worker.begin, calls)
        await trio.sleep(6)
        assert "w@a calls other@a do, other@a calls w@a ping" in log[0]


# The end of the actor.


@pytest.mark.parametrize("how", ["stop", "exit", "crash"])
@virtual
async def test_the_end_of_the_actor_cuts_its_tasks_before_terminate(how):
    async def end(self):
        if how == "crash":
            raise ValueError
        await self.node.stop("w") if how == "stop" else self.exit()

    reason = {"stop": "shutdown", "exit": "normal", "crash": "ValueError"}[how]
    async with worker() as (node, ref, log):
        first = instance(node)
        await ref.call(Worker.begin, forever)
        with suppress(RemoteFault):
            await ref.call(Worker.do, end)
        await trio.sleep(1)
        assert log == ["finally", f"terminate {reason}"]
        assert not first.work.running
        with pytest.raises(RuntimeError, match="this instance of w has ended"):
            await first.work.start(second)
        assert not node._runtime.registry.tasks


@Promise("hook-gets-outcome")
@virtual
async def test_a_task_that_ended_before_the_stop_still_has_its_hook():
    async def again(self, run):
        await self.work.start(forever)

    async def stop(self):
        await self.node.stop("w")
        await trio.sleep(2)

    async with worker() as (node, ref, log):
        instance(node).hook = again
        await ref.call(Worker.begin, second)
        await ref.call(Worker.do, stop)
        await trio.sleep(1)
        assert log == ["done", "finally", "terminate shutdown"]


@virtual
async def test_a_task_may_stop_its_own_actor():
    async def stops(self, run):
        await self.node.stop("w")
        self.log.append("asked")
        await forever(self, run)

    async with worker() as (_, ref, log):
        await ref.call(Worker.begin, stops)
        await trio.sleep(1)
        assert log == ["asked", "finally", "terminate shutdown"]


@virtual
async def test_a_stop_leaves_a_task_behind_that_ignores_it(caplog):
    async with worker() as (node, ref, log):
        await ref.call(Worker.begin, stubborn)
        began = trio.current_time()
        await node.stop("w")
        assert trio.current_time() - began == pytest.approx(LIMIT)
        await trio.sleep(10)
        assert log == ["terminate shutdown"]
    assert len(logged(caplog, "task_abandoned")) == 1


@virtual
async def test_a_task_of_init_ends_with_a_failed_start():
    class Eager(Worker):
        async def init(self):
            await self.work.start(forever)
            await trio.sleep(1)
            raise ValueError("no start")

    log = []
    async with alone() as node:
        with pytest.raises(ValueError, match="no start"):
            await node.start("w", Eager, log)
        assert log == ["finally"]


@virtual
async def test_terminate_cannot_start_a_task(caplog):
    class Late(Worker):
        async def terminate(self, reason):
            await self.work.start(forever)

    async with worker(Late) as (node, _, log):
        await node.stop("w")
    assert not log
    assert "has ended" in logged(caplog, "actor_crashed")[0]["error"]


@virtual
async def test_a_supervisor_restarts_a_child_whose_turn_hangs():
    log = []

    class Tree(Supervisor):
        strategy = "one_for_all"

        async def init(self):
            await self.start_child("w", Worker, log)
            await self.start_child("other", Worker, [])

    async def hangs(self, run):
        async with run.turn():
            await forever(self, run)

    async with alone(actors={"tree": Tree}) as node:
        await node.call("w", "begin", hangs)
        await trio.sleep(1)  # its turn has begun
        with pytest.raises(RemoteFault):
            await node.call("other", "do", None)
        await trio.sleep(30)
        assert log == ["finally", "terminate shutdown"]
        assert not await node.call("w", "do", running)


# Random programs.


@virtual
async def test_each_start_has_one_hook_and_turns_never_overlap(sim_seed, caplog):
    rng, inside, started = Random(sim_seed), [], []

    async def pause():
        await trio.sleep(rng.choice([0, 0, 0.1, 0.2]))

    async def act(self):
        work = self.work[key := rng.choice("abc")]
        await pause()
        if rng.random() < 0.4:
            await work.cancel()
        elif not work.running:
            started.append(key)
            await work.start(body)

    async def serial(self):
        inside.append(None)
        await act(self)
        assert len(inside) == 1
        inside.pop()

    async def body(self, run):
        for _ in range(rng.randrange(3)):
            await rng.choice([pause, partial(act, self)])()
            async with run.turn():
                await serial(self)

    async def hook(self, run):
        assert run.outcome != "failed"
        await pause()

    async with worker() as (node, ref, log):
        instance(node).hook = hook
        for _ in range(40):
            await ref.within(inf).call(
                *rng.choice([(Worker.do, serial), (Worker.beside, act)])
            )
        while node._runtime.local("w").has_tasks():
            await trio.sleep(1)
        assert sorted(line[0] for line in log) == sorted(started)
    assert not logged(caplog, "actor_crashed")
