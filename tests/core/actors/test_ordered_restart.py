"""An operator's restart ends hung handlers, keeps the casts, and reports the truth."""

import asyncio  # noqa: TID251 - actors of both kinds
from contextlib import suppress
from functools import partial

import pytest
import trio

from clusterkit import Entity, GenServer, Supervisor, aio, call, cast, task
from clusterkit.errors import (
    ActorDown,
    CallTimeout,
    ClusterError,
    RemoteFault,
)
from clusterkit.node.overview.overview import overview_of
from clusterkit.node.overview.workload import Workload
from clusterkit.runtime.process.ordered_restart import GRACE, PATIENCE
from clusterkit.testing.sim import simulate
from tests.sim.rings import form, until

FOR_EVER = 10**6


def worker_on(loop, seen, **keywords):
    """Return a class whose instances note in `seen` what they do."""
    sleep = loop.sleep

    class Worker(aio.GenServer if loop is asyncio else GenServer, **keywords):
        flush = 0

        async def init(self):
            seen.append("init")

        async def terminate(self, reason):
            await sleep(self.flush)
            seen.append(reason)

        @cast
        async def work(self, seconds, number=None):
            await sleep(seconds)
            seen.append(number)

        @cast(concurrent=2)
        async def side(self, seconds, number=None):
            await sleep(seconds)
            seen.append(number)

        @call
        async def ask(self, seconds=0):
            await sleep(seconds)

        @cast
        async def deaf(self, times):
            for _ in range(times):
                with suppress(BaseException):
                    await sleep(FOR_EVER)

        @cast(concurrent=True)
        async def deaf_side(self, times):
            await self.deaf(times)

        @cast
        async def hold(self):
            await self.holder.start()

        @task
        async def holder(self, run):
            async with run.turn():
                await sleep(FOR_EVER)

    return Worker


def numbers(seen):
    return [each for each in seen if type(each) is int]


async def restart(node, name="w", at="b"):
    """Restart an actor; return the seconds that this has taken."""
    began = trio.current_time()
    await overview_of(node).act("restart", at, name, by="ann")
    return trio.current_time() - began


loops = pytest.mark.parametrize("loop", [trio, asyncio], ids=["trio", "asyncio"])


@loops
@pytest.mark.parametrize("form_", ["local", "remote", "supervised", "keep_casts"])
@pytest.mark.parametrize(
    "hung",
    [("work", FOR_EVER), ("side", FOR_EVER), ("deaf", 3), ("deaf_side", 3), ("hold",)],
    ids=lambda message: message[0],
)
def test_a_hung_actor_restarts_and_keeps_its_casts(loop, form_, hung):
    seen = []
    worker = worker_on(loop, seen, keep_casts=form_ == "keep_casts")

    class Boss(Supervisor):
        async def init(self):
            await self.start_child("w", worker)

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start(*(("boss", Boss) if form_ == "supervised" else ("w", worker)))
        is_side = "side" in hung[0]
        for _ in range(1 + is_side):
            await a.cast("w@b", *hung)
        await trio.sleep(1)
        for number in range(25):
            await a.cast("w@b", "side" if hung[0] == "side" else "work", 0.4, number)
        await trio.sleep(1)
        assert await restart(b if form_ == "local" else a) < 5 * GRACE
        assert seen.count("init") == 2
        await until(lambda: len(numbers(seen)) == 25)
        if hung[0] == "side":
            assert sorted(numbers(seen)) == list(range(25))
        else:
            assert numbers(seen) == list(range(25))
        await a.call("w@b", "ask")

    simulate(main)


@loops
@pytest.mark.parametrize("event", ["work", "side"])
def test_a_busy_actor_handles_each_cast_once(loop, event, caplog):
    seen = []

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", worker_on(loop, seen))
        for number in range(400):
            await a.cast("w@b", event, 0.4, number)
        for _ in range(5):  # more than its intensity allows
            await trio.sleep(0.5)
            assert await restart(a) < GRACE
        await trio.sleep(400 * 0.4)
        assert sorted(numbers(seen)) == list(range(400))
        assert seen.count("shutdown") == 5

    simulate(main)
    assert "actor_crashed" not in caplog.text


@loops
def test_the_running_and_the_waiting_calls_fail(loop, caplog):
    seen = []

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", worker_on(loop, seen))

        async def ask(error, text):
            with pytest.raises(error, match=text):
                await a.call("w@b", "ask", FOR_EVER)

        async with trio.open_nursery() as nursery:
            for failure in (RemoteFault, "operator has restarted w"), (ActorDown, None):
                nursery.start_soon(ask, *failure)
                await trio.sleep(0.1)
            nursery.start_soon(restart, b)  # a second operator
            await restart(a)
        assert seen == ["init", "Interrupted", "init"]

    simulate(main)
    assert "await sleep(seconds)" in caplog.text


@loops
@pytest.mark.parametrize("flush", [8, FOR_EVER])
def test_terminate_has_the_drain_timeout(loop, flush):
    seen = []

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", worker := worker_on(loop, seen))
        worker.flush = flush
        assert await restart(a) == pytest.approx(min(flush, 10), abs=0.5)
        assert seen == ["init", *["shutdown"] * (flush == 8), "init"]
        worker.flush = 0

    simulate(main)


def test_a_handler_that_cannot_be_interrupted_is_named_and_the_restart_goes_on():
    seen = []

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", worker_on(trio, seen))
        await a.cast("w@b", "deaf", int(PATIENCE / GRACE) + 5)
        await a.cast("w@b", "work", 0, 1)
        await trio.sleep(1)
        with pytest.raises(ClusterError, match=r"yet: .*_restart.py:\d+.*the node b"):
            await restart(a)
        assert seen == ["init"]
        await trio.sleep(10)
        assert seen == ["init", "shutdown", "init", 1]

    simulate(main)


@loops
def test_a_handler_that_swallows_many_interruptions_is_overcome(loop):
    seen = []

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", worker_on(loop, seen))
        await a.cast("w@b", "deaf", 10)
        await trio.sleep(1)
        await restart(a)
        await a.call("w@b", "ask")

    simulate(main)


@pytest.mark.parametrize(
    ("fault", "text"), [("hangs", "its init waits at"), ("raises", "stopped instead")]
)
def test_a_failed_init_is_no_restart(fault, text):
    starts = []

    class Fragile(GenServer):
        async def init(self):
            starts.append(self)
            if starts[1:] and fault == "raises":
                raise OSError
            await trio.sleep((PATIENCE + 1) * len(starts[1:]))

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", Fragile)
        with pytest.raises(ClusterError, match=text):
            await restart(a)

    simulate(main)


def test_a_loop_that_init_begins_is_not_doubled():
    ticks = []

    class Ticker(GenServer):
        async def init(self):
            await self.node.cast("w", "tick")

        @cast
        async def tick(self):
            await self.node.cast("w", "tick")
            ticks.append(self.node.statistics().actors[-1].mailbox)
            await trio.sleep(0.3)

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", Ticker)
        await restart(a)
        await trio.sleep(2)
        assert set(ticks) == {1}

    simulate(main)


def test_a_stop_during_the_restart_still_handles_the_casts():
    seen = []

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", worker_on(trio, seen))
        for number in range(3):
            await b.cast("w", "work", 3, number)
        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def _():
                await trio.sleep(GRACE / 2)
                await b.stop("w")

            with pytest.raises(ClusterError, match="stopped instead"):
                await restart(a)
        assert seen == ["init", 0, 1, 2, "shutdown"]

    simulate(main)


def test_a_hung_supervisor_restarts_with_its_children():
    seen, child = [], []

    class Boss(Supervisor, worker_on(trio, seen)):
        async def init(self):
            await self.start_child("child", worker_on(trio, child))

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", Boss)
        await b.cast("w", "work", FOR_EVER)
        await b.cast("w", "work", 0, 1)
        await b.cast("child", "work", 3, 2)
        await restart(a)
        await a.call("w@b", "ask")
        assert (seen, child) == (["Interrupted", 1], ["init", 2, "shutdown", "init"])

    simulate(main)


def actions(node):
    return partial(overview_of(node).act, node="b", actor="w", by="ann")


def state(node):
    return node._runtime.local("w").statistics().state


def ages(node):
    return Workload(node._runtime.registry).ages


@loops
@pytest.mark.parametrize("hung", [None, "work", "side"])
def test_a_pause_survives_a_restart(loop, hung):
    seen = []

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", worker_on(loop, seen))
        if hung:
            await b.cast("w", hung, FOR_EVER)
            await trio.sleep(1)
        act = actions(a)
        await act("pause")
        await b.cast("w", "work", 0, 1)
        assert (await act("restart"))["state"] == "paused"
        await trio.sleep(5)
        assert (seen.count("init"), numbers(seen)) == (2, [])
        await act("resume")
        await until(lambda: numbers(seen) == [1])

    simulate(main)


@loops
def test_a_pause_that_begins_during_a_restart_survives_it(loop):
    seen = []

    async def main(sim):
        [b] = await form(sim, "b", actors={"w": worker_on(loop, seen)})
        await b.cast("w", "work", FOR_EVER)
        await b.cast("w", "work", 0, 1)
        await trio.sleep(1)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(actions(b), "restart")
            await trio.sleep(GRACE / 2)
            b.pause("w")
        await trio.sleep(5)
        assert (state(b), seen.count("init"), numbers(seen)) == ("paused", 2, [])
        b.resume("w")
        await until(lambda: numbers(seen) == [1])

    simulate(main)


@pytest.mark.parametrize("seconds", [0.51, 0.62, 0.73, 0.84])
def test_a_crash_during_a_restart_leaves_no_pause(seconds):
    class Crasher(GenServer):
        @cast
        async def crash(self):
            await trio.sleep(seconds)
            raise OSError

    async def main(sim):
        [b] = await form(sim, "b", actors={"w": Crasher})
        await b.cast("w", "crash")
        await trio.sleep(0.1)
        assert (await actions(b)("restart"))["state"] == "running"

    simulate(main)


@loops
def test_each_part_of_a_restart_is_busy_and_has_its_own_age(loop):
    seen = []

    class Slow(worker_on(loop, seen)):
        flush = 4

        async def init(self):
            await loop.sleep(4 * bool(seen))

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", Slow)
        await b.cast("w", "work", FOR_EVER)
        await trio.sleep(10)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(actions(a), "restart")
            for wait, age in (GRACE / 2, 10 + GRACE / 2), (GRACE / 2 + 2, 2), (4, 2):
                await trio.sleep(wait)
                assert state(b) == "restarting"
                assert ages(b)["w"] == [pytest.approx(age, abs=0.3)]
        assert (state(b), ages(b).get("w")) == ("running", None)

    simulate(main)


def test_the_init_of_an_entity_has_an_age():
    class Late(Entity):
        async def init(self):
            await trio.sleep(5)

        @cast
        def poke(self):
            pass

    async def main(sim):
        [b] = await form(sim, "b", entities={"late": Late})
        await trio.sleep(10)
        await b.cast("late/x", "poke")
        await trio.sleep(3)
        assert ages(b)["late/*"] == [pytest.approx(3, abs=0.3)]

    simulate(main)


def test_an_error_does_not_name_the_call_between_the_nodes(monkeypatch):
    async def silent(*_):
        pass

    monkeypatch.setattr("clusterkit.node.overview.queries.Queries._act", silent)

    async def main(sim):
        a, _ = await form(sim, "ab")
        with pytest.raises(CallTimeout) as raised:
            await actions(a)("restart")
        assert str(raised.value) == "b has not answered within 23 s"

    simulate(main)
