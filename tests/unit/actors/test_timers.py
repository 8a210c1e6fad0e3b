"""Timers of actors: `send_after`, cancellation, restarts, and full mailboxes."""

from __future__ import annotations

import weakref
from contextvars import ContextVar
from math import inf
from random import Random

import pytest
import trio

from clusterkit import GenServer, call, cast
from clusterkit.errors import (
    ClusterError,
    ConfigError,
    MailboxFull,
)
from clusterkit.runtime.process.timers import SMALL_HEAP, YIELD_EVERY
from tests.promises import Promise
from tests.unit.nodes import alone, statistics_of, virtual
from tests.waiting import until


@virtual
async def test_handle_info_gets_the_message_of_a_timer():
    class Timed(GenServer):
        def __init__(self, times):
            self.times = times

        async def init(self):
            self.send_after(2, "two")
            self.send_after(1, "one")

        async def handle_info(self, message):
            self.times.append((message, trio.current_time()))

    async with alone() as node:
        times = []
        began = trio.current_time()
        await node.start("timed", Timed, times)
        await until(lambda: len(times) == 2)
        assert [name for name, _ in times] == ["one", "two"]
        assert [at - began for _, at in times] == pytest.approx([1, 2])


@virtual
async def test_a_cancelled_timer_does_not_fire():
    class Timed(GenServer):
        def __init__(self):
            self.got = []

        async def init(self):
            self.send_after(1, "never")()
            self.send_after(2, "second")

        async def handle_info(self, message):
            self.got.append(message)

        @call
        async def read(self):
            return self.got

    async with alone() as node:
        ref = await node.start("timed", Timed)
        await trio.sleep(3)
        assert await ref.call(Timed.read) == ["second"]


@Promise("cancelled-timer-never-arrives")
@pytest.mark.parametrize("handlers", [1, 2])
@pytest.mark.parametrize("work", [9, 11])
@virtual
async def test_a_cancel_also_stops_a_timer_that_was_due(handlers, work):
    got = []

    class Exports(GenServer):
        @call
        async def begin(self):
            self.cancel_alarm = self.send_after(10, "late")
            if handlers == 1:
                await self.finish()

        @call
        async def finish(self):
            await trio.sleep(work)
            self.cancel_alarm()

        async def handle_info(self, message):
            got.append(message)

    async with alone() as node:
        ref = (await node.start("exports", Exports)).within(60)
        await ref.call(Exports.begin)
        if handlers == 2:
            await ref.call(Exports.finish)
        await trio.sleep(30)
        assert got == []


@pytest.mark.parametrize("delay", range(8))
@virtual
async def test_a_cancel_from_beside_the_handlers_holds_until_the_handler_begins(delay):
    story = []

    class Racing(GenServer):
        @call(concurrent=True)
        async def race(self):
            cancel = self.send_after(0, "arrives")
            for _ in range(delay):
                await trio.lowlevel.checkpoint()
            cancel()
            story.append("cancelled")

        def handle_info(self, message):
            story.append(message)

    async with alone() as node:
        await (await node.start("racing", Racing)).call(Racing.race)
        await trio.sleep(1)
        assert story[-1] == "cancelled"


@virtual
async def test_a_restart_cancels_timers():
    class Timed(GenServer):
        lives = 0

        async def init(self):
            Timed.lives += 1
            if Timed.lives == 1:
                self.send_after(5, "of the first life")

        async def handle_info(self, message):
            raise AssertionError(message)

        @cast
        async def crash(self):
            raise ValueError

    async with alone() as node:
        ref = await node.start("timed", Timed)
        await ref.cast(Timed.crash)
        await trio.sleep(10)
        assert statistics_of(node, "timed").restarts == 1


@pytest.mark.trio_only("counts the tasks of trio")
@virtual
async def test_timers_share_one_task():
    class Timed(GenServer):
        def __init__(self, n):
            self.n = n

        async def init(self):
            for _ in range(self.n):
                self.send_after(1e6, "much later")

        def handle_info(self, message): ...

    async with alone() as node:
        await node.start("first", Timed, 1)
        await trio.testing.wait_all_tasks_blocked()
        before = trio.lowlevel.current_statistics().tasks_living
        await node.start("second", Timed, 50)
        await trio.testing.wait_all_tasks_blocked()
        assert trio.lowlevel.current_statistics().tasks_living == before + 1


@pytest.mark.parametrize("seconds", [-1, float("nan")])
@virtual
async def test_an_invalid_delay_is_refused(seconds):
    class Timed(GenServer):
        @call
        async def set(self, seconds):
            with pytest.raises(ConfigError):
                self.send_after(seconds, "x")

        def handle_info(self, message): ...

    async with alone() as node:
        ref = await node.start("timed", Timed)
        await ref.call(Timed.set, seconds)
        await trio.sleep(1)
        assert await node.call("timed", "set", seconds) is None


@virtual
async def test_messages_of_timers_do_not_fill_the_mailbox():
    class Timed(GenServer):
        mailbox = 4

        def __init__(self):
            self.got = []

        async def init(self):
            for number in range(50):
                self.send_after(1, number)

        async def handle_info(self, message):
            self.got.append(message)

        @cast
        async def put(self, value):
            self.got.append(value)

    async with alone() as node:
        ref = await node.start("x", Timed)
        node.pause("x")
        await trio.sleep(2)
        for letter in "abcd":
            ref.cast_nowait(Timed.put, letter)
        with pytest.raises(MailboxFull):
            ref.cast_nowait(Timed.put, "e")
        node.resume("x")
        server = node._runtime.local("x").server
        await until(lambda: len(server.got) == 54)
        for letter in "abcd":
            ref.cast_nowait(Timed.put, letter)
        with pytest.raises(MailboxFull):
            ref.cast_nowait(Timed.put, "e")


class Alarm(GenServer):
    def __init__(self):
        self.got = []

    @call
    async def set(self, seconds, message):
        return self.send_after(seconds, message)

    def handle_info(self, message):
        self.got.append(message)


class Thing:
    pass


@pytest.mark.parametrize("seed", range(2))
@virtual
async def test_timers_fire_by_time_and_then_by_start_unless_they_are_cancelled(seed):
    rng = Random(seed)
    async with alone() as node:
        for name in "ab":
            await node.start(name, Alarm)
        servers = [node._runtime.local(name).server for name in "ab"]
        now, pending, expected = 0, {}, []
        for number in range(2000):
            if rng.random() < 0.005:
                await trio.sleep(1)
                await trio.testing.wait_all_tasks_blocked()
                now += 1
                due = sorted((at, n) for n, (at, _) in pending.items() if at < now)
                for _, n in due:
                    expected.append(n)
                    pending.pop(n)[1]()  # too late, so it does nothing
                for index, server in enumerate(servers):
                    assert server.got == [n for n in expected if n % 2 == index]
            seconds = rng.choice([0.5, 0.75, 1.625, 3.875, inf])
            cancel = servers[number % 2].send_after(seconds, number)
            pending[number] = now + seconds, cancel
            if rng.random() < 0.7:
                cancel = pending.pop(rng.choice(list(pending)))[1]
                cancel()
                cancel()
        assert len(expected) > 100
        assert repr(node._runtime.timers) == f"<Timers pending={len(pending)}>"


@virtual
async def test_an_earlier_timer_does_not_wait_for_a_later_one():
    async with alone() as node:
        ref = await node.start("alarm", Alarm)
        got = node._runtime.local("alarm").server.got
        await ref.call(Alarm.set, 100, "late")
        await trio.sleep(1)
        await ref.call(Alarm.set, 1, "soon")
        await ref.call(Alarm.set, 0, "now")
        await trio.sleep(1.01)
        assert got == ["now", "soon"]


@virtual
async def test_a_timeout_that_is_set_anew_leaves_nothing_behind():
    async with alone() as node:
        await node.start("alarm", Alarm)
        server = node._runtime.local("alarm").server
        message = Thing()
        alive, cancel = weakref.ref(message), server.send_after(60, message)
        del message
        cancel()
        assert alive() is None
        for _ in range(1000):
            server.send_after(60, None)()
        assert len(node._runtime.timers._heap) <= SMALL_HEAP


@virtual
async def test_a_stop_cancels_the_timers_of_that_actor_only():
    async with alone() as node:
        for name in "ab":
            await node.start(name, Alarm)
        a, b = (node._runtime.local(name).server for name in "ab")
        message = Thing()
        alive, cancel = weakref.ref(message), a.send_after(1, message)
        del message
        b.send_after(1, "kept")
        a.send_after(1, "cut")
        await node.stop("a")
        assert alive() is None
        cancel()
        await trio.sleep(2)
        assert (a.got, b.got) == ([], ["kept"])


@virtual
async def test_other_tasks_run_while_many_timers_are_due():
    async with alone() as node:
        await node.start("alarm", Alarm)
        process = node._runtime.local("alarm")
        node.pause("alarm")
        for number in range(4 * YIELD_EVERY):
            process.server.send_after(0, number)
        seen = {0}
        while max(seen) < 4 * YIELD_EVERY:
            await trio.lowlevel.checkpoint()
            seen.add(len(process.mailbox.queue))
        assert len(seen) > 2


@virtual
async def test_the_timers_keep_no_context_of_the_handler_that_sets_the_first():
    request = ContextVar("request")
    async with alone() as node:
        await node.start("alarm", Alarm)
        token = request.set(Thing())
        alive = weakref.ref(request.get())
        node._runtime.local("alarm").server.send_after(60, None)
        request.reset(token)
        assert alive() is None


@pytest.mark.trio_only("uses a thread of trio")
async def test_another_thread_cannot_cancel_a_timer():
    async with alone() as node:
        ref = await node.start("alarm", Alarm)
        cancel = await ref.call(Alarm.set, 60, None)
        with pytest.raises(ClusterError, match="only the thread that runs a node"):
            await trio.to_thread.run_sync(cancel)
        assert node._runtime.local("alarm").timers.is_pending
