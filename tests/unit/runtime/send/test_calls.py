"""Calls: timeouts, cancellation, late answers, and calls that cannot be made."""

from __future__ import annotations

import math
import weakref
from contextlib import AsyncExitStack

import pytest
import trio

from clusterkit import GenServer, call, cast, later
from clusterkit.errors import (
    CallingSelf,
    CallTimeout,
    ConfigError,
    NodeUnknown,
    NoSuchActor,
    RemoteFault,
)
from tests.promises import Promise
from tests.unit.nodes import alone, pair, statistics_of, virtual


class Slow(GenServer):
    def __init__(self):
        self.ran = []

    @call
    async def sleep(self, seconds, name=None):
        self.ran.append(name)
        await trio.sleep(seconds)
        return name

    @call
    async def read(self):
        return self.ran

    @call
    async def never(self):
        self.ran.append(self.caller)
        return later()

    @cast
    async def doze(self, seconds):
        await trio.sleep(seconds)


@Promise("call-ends-in-time")
@pytest.mark.parametrize("target", ["slow", "slow@b"])
@virtual
async def test_a_call_times_out_after_five_seconds(target):
    async with pair(actors={"slow": Slow}) as (a, b):
        node = b if target == "slow" else a
        began = trio.current_time()
        with pytest.raises(CallTimeout) as caught:
            await node.call(target, "sleep", 100)
        assert trio.current_time() - began == pytest.approx(5, abs=0.01)
        assert isinstance(caught.value, TimeoutError)
        assert caught.value.to == "slow@b"
        assert caught.value.event == "sleep"
        assert caught.value.call_id > 0


@Promise("call-ends-in-time")
@virtual
async def test_the_default_timeout_is_configured():
    async with alone(config={"call_timeout": 0.5}) as node:
        await node.start("slow", Slow)
        began = trio.current_time()
        with pytest.raises(CallTimeout):
            await node.call("slow", "sleep", 100)
        assert trio.current_time() - began == pytest.approx(0.5)


@Promise("call-ends-in-time")
@virtual
async def test_within_sets_the_timeout_of_one_reference():
    async with pair(actors={"slow": Slow}) as (a, _):
        slow = a.ref(Slow, "slow", at="b")
        began = trio.current_time()
        with pytest.raises(CallTimeout):
            await slow.within(0.25).call(Slow.sleep, 100)
        assert trio.current_time() - began == pytest.approx(0.25)
        assert slow.within(0.25) == slow


@Promise("call-ends-in-time")
@virtual
async def test_within_can_lengthen_the_timeout():
    async with pair(actors={"slow": Slow}) as (a, _):
        slow = a.ref(Slow, "slow", at="b")
        assert await slow.within(60).call(Slow.sleep, 50, "done") == "done"


@pytest.mark.trio_only("slow, and about the caller")
@virtual
async def test_an_infinite_timeout_has_no_deadline():
    async with pair(actors={"slow": Slow}) as (a, _):
        slow = a.ref(Slow, "slow", at="b").within(math.inf)
        assert await slow.call(Slow.sleep, 500, "done") == "done"


@virtual
async def test_a_timeout_too_large_for_the_wire_can_be_used():
    async with pair(actors={"slow": Slow}) as (a, _):
        slow = a.ref(Slow, "slow", at="b").within(1e300)
        assert await slow.call(Slow.sleep, 1, "done") == "done"


@Promise("call-ends-in-time")
@virtual
async def test_a_timeout_of_zero_ends_the_call_at_once_and_leaves_nothing():
    async with pair(actors={"slow": Slow}) as (a, b):
        began = trio.current_time()
        with pytest.raises(CallTimeout):
            await a.call("slow@b", "sleep", 1, timeout=0)
        with pytest.raises(CallTimeout):
            await b.call("slow", "sleep", 1, timeout=0)
        assert trio.current_time() - began < 0.01
        assert a.statistics().pending_calls == b.statistics().pending_calls == 0
        await trio.sleep(10)
        assert not a._runtime.calls._deadlines


@pytest.mark.parametrize("timeout", [-1, math.nan])
@virtual
async def test_a_negative_timeout_or_nan_is_refused(timeout):
    async with alone() as node:
        await node.start("slow", Slow)
        with pytest.raises(ConfigError):
            await node.call("slow", "read", timeout=timeout)


@virtual
async def test_a_surrounding_scope_that_is_shorter_raises_its_own_cancellation():
    async with alone() as node:
        await node.start("slow", Slow)
        with trio.move_on_after(1) as scope:
            await node.call("slow", "sleep", 100)
        assert scope.cancelled_caught
        assert node.statistics().pending_calls == 0


@Promise("call-ends-in-time")
@virtual
async def test_a_longer_scope_does_not_swallow_the_call_timeout():
    async with alone() as node:
        await node.start("slow", Slow)
        with pytest.raises(CallTimeout), trio.move_on_after(50):
            await node.call("slow", "sleep", 100)


@Promise("call-ends-in-time")
@virtual
async def test_calls_time_out_in_the_order_of_their_deadlines():
    async with pair(actors={"slow": Slow}) as (a, _):
        ended = []

        async def ask(seconds):
            with pytest.raises(CallTimeout):
                await a.call("slow@b", "sleep", 100, timeout=seconds)
            ended.append((seconds, trio.current_time() - began))

        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            for seconds in (3, 1, 2, 0.5, 2.5, 1):
                nursery.start_soon(ask, seconds)
        assert [seconds for seconds, _ in ended] == [0.5, 1, 1, 2, 2.5, 3]
        for seconds, elapsed in ended:
            assert elapsed == pytest.approx(seconds, abs=0.01)


@pytest.mark.trio_only("slow, and about the caller")
@virtual
async def test_answered_calls_leave_nothing_behind_whatever_their_timeouts():
    async with pair(actors={"slow": Slow}) as (a, b):
        for n in range(100):
            await a.call("slow@b", "sleep", 0.3, timeout=0.4 + n / 700)
        calls = a._runtime.calls
        assert not calls.pending
        assert not b.kernel.peers["a"].open_calls
        assert len(calls._deadlines) == 1
        await trio.sleep(1)
        assert not calls._deadlines


@virtual
async def test_a_failed_call_is_freed_without_the_garbage_collector():
    async with pair(actors={"slow": Slow}) as (a, _):
        try:
            await a.call("slow@b", "sleep", 2, timeout=1)
        except CallTimeout as error:
            kept = weakref.ref(error)
        assert kept() is None


@virtual
async def test_a_late_reply_is_dropped_and_counted():
    async with pair(actors={"slow": Slow}) as (a, b):
        with pytest.raises(CallTimeout):
            await a.call("slow@b", "sleep", 2, timeout=1)
        await trio.sleep(5)
        assert a.statistics().late_replies + b.statistics().late_replies == 1
        assert await a.call("slow@b", "read") == [None]


@virtual
async def test_a_reply_that_crosses_its_cancellation_is_counted_at_the_caller():
    async with pair(actors={"slow": Slow}) as (a, b):
        a.network.delay("a", "b", 0.1)
        with pytest.raises(CallTimeout):
            await a.call("slow@b", "sleep", 0.05, timeout=0.2)
        await trio.sleep(1)
        assert a.statistics().late_replies == 1
        assert b.statistics().late_replies == 0


@Promise("call-ends-in-time")
@virtual
async def test_a_late_reply_never_answers_another_call():
    async with pair(actors={"slow": Slow}) as (a, _):
        a.network.delay("a", "b", 0.1)
        for i in range(20):
            with pytest.raises(CallTimeout):
                await a.call("slow@b", "sleep", 0, f"old {i}", timeout=0.15)
            assert await a.call("slow@b", "sleep", 0, f"new {i}") == f"new {i}"


@pytest.mark.parametrize("how", ["cancelled", "timeout"])
@pytest.mark.parametrize("target", ["slow", "slow@b"])
@virtual
async def test_a_queued_call_whose_caller_gave_up_does_not_run(target, how):
    async with pair(actors={"slow": Slow}) as (a, b), trio.open_nursery() as nursery:
        node = b if target == "slow" else a
        nursery.start_soon(node.call, target, "sleep", 2, "first")
        await trio.testing.wait_all_tasks_blocked()
        if how == "timeout":
            with pytest.raises(CallTimeout):
                await node.call(target, "sleep", 0, "second", timeout=1)
        else:
            with trio.move_on_after(1):
                await node.call(target, "sleep", 0, "second")
        assert await node.call(target, "read") == ["first"]


@Promise("call-ends-in-time")
@virtual
async def test_a_cancelled_call_that_was_not_sent_is_withdrawn():
    async with pair(actors={"slow": Slow}) as (a, b):
        a.network.partition({"a"}, {"b"})
        a.network.cut("a", "b")
        with trio.move_on_after(0.5):
            await a.call("slow@b", "sleep", 0, "unsent")
        a.network.heal()
        await trio.sleep(5)
        assert await a.call("slow@b", "read") == []
        assert b.statistics().late_replies == 0


@virtual
async def test_a_call_that_timed_out_in_the_mailbox_does_not_run():
    """Even if its Cancel never arrives."""
    async with pair(actors={"slow": Slow}) as (a, b):
        b._runtime.inbound_calls.cancel = lambda *args: None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.call, "slow@b", "sleep", 3, "first")
            await trio.testing.wait_all_tasks_blocked()
            with pytest.raises(CallTimeout):
                await a.call("slow@b", "sleep", 0, "second", timeout=1)
        assert await a.call("slow@b", "read") == ["first"]
        del b._runtime.inbound_calls.cancel
        assert not b.kernel.peers["a"].open_calls


@virtual
async def test_a_call_to_an_unknown_actor_fails_at_once():
    async with pair() as (a, b):
        began = trio.current_time()
        for node, target in ((a, "nobody@b"), (b, "nobody")):
            with pytest.raises(NoSuchActor, match="no actor 'nobody' runs on b"):
                await node.call(target, "x")
        assert trio.current_time() - began < 0.1


@virtual
async def test_a_call_to_an_unknown_node_fails_at_once():
    async with alone() as node:
        with pytest.raises(NodeUnknown, match="nowhere"):
            await node.call("x@nowhere", "x")


@virtual
async def test_a_serial_handler_cannot_call_its_own_actor():
    class Reflexive(GenServer):
        @call
        async def loop(self, name):
            with pytest.raises(CallingSelf):
                await self.node.call(name, "ping")
            return "alive"

        @call(concurrent=True)
        async def beside(self):
            return await self.node.call(self.name, "ping")

        @call
        async def ping(self):
            return "pong"

    async with alone() as node:
        await node.start("x", Reflexive)
        assert await node.call("x", "loop", "x") == "alive"
        assert await node.call("x", "loop", "x@a") == "alive"
        assert await node.call("x", "beside") == "pong"


@virtual
async def test_init_cannot_call_its_own_actor():
    class Reflexive(GenServer):
        async def init(self):
            await self.node.call(self.name, "ping")

    async with alone() as node:
        with pytest.raises(CallingSelf):
            await node.start("x", Reflexive)


@virtual
async def test_an_answer_from_another_node_is_ignored():
    """It is counted, and the genuine answer still ends the call."""
    async with pair(actors={"slow": Slow}) as (a, _):
        a.network.delay("a", "b", 0.1)
        answers = []

        async def ask():
            answers.append(await a.call("slow@b", "sleep", 0, "genuine"))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            await trio.testing.wait_all_tasks_blocked()
            (call_id,) = a._runtime.calls.pending
            stranger = a.kernel.link_to("stranger")
            a._runtime.inbound.deliver(stranger, [[3, call_id, "forged"]], 10)
            a._runtime.inbound.deliver(stranger, [[4, call_id, "down", [""]]], 10)
        assert answers == ["genuine"]
        assert a.statistics().late_replies == 2


@pytest.mark.trio_only("slow, and about the caller")
@virtual
async def test_ten_thousand_calls_have_distinct_numbers():
    async with alone() as node:
        await node.start("slow", Slow)
        seen = set()

        class Noting(dict):
            def __setitem__(self, key, value):
                seen.add(key)
                super().__setitem__(key, value)

        node._runtime.calls.pending = Noting()
        for _ in range(10_000):
            await node.call("slow", "read")
        assert len(seen) == 10_000


@pytest.mark.parametrize("target", ["slow@b", "slow@a"])
@virtual
async def test_a_call_from_a_cancelled_scope_is_not_sent(target):
    async with pair(actors={"slow": Slow}) as (a, b):
        await a.start("slow", Slow)
        before = [statistics_of(n, "slow").handled for n in (a, b)]
        with trio.CancelScope() as scope:
            scope.cancel()
            await a.call(target, "read")
        assert scope.cancelled_caught
        await trio.sleep(1)
        assert [statistics_of(n, "slow").handled for n in (a, b)] == before
        assert a.statistics().pending_calls == 0


class Nested(GenServer):
    """Calls itself from tasks that it waits for."""

    def __init__(self, in_init=False):
        self.in_init = in_init
        self.answers = []

    async def init(self):
        if self.in_init:
            self.answers = await self.ask_all()

    @call
    async def ping(self):
        return "pong"

    @call
    async def ask_all(self):
        answers = await self.node.multi_call(["a", "b"], self.name, "ping")
        return [answer.value or type(answer.error).__name__ for answer in answers]

    @call
    async def read(self):
        return self.answers

    @call
    async def ask_from_a_nursery(self):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.ask_self)
            await trio.sleep(100)

    async def ask_self(self):
        await self.ref.call(Nested.ping)


@virtual
async def test_a_handler_that_asks_all_nodes_gets_calling_self_from_its_own():
    async with pair(actors={"x": Nested}) as (a, _):
        began = trio.current_time()
        await a.start("x", Nested)
        assert await a.call("x", "ask_all") == ["CallingSelf", "pong"]
        await a.start("y", Nested, in_init=True)
        assert await a.call("y", "read") == ["CallingSelf", "NoSuchActor"]
        assert trio.current_time() - began < 1


@virtual
async def test_a_handler_cannot_call_its_own_actor_from_a_nursery():
    async with alone() as node:
        await node.start("x", Nested)
        with pytest.raises(RemoteFault, match="ExceptionGroup"):
            await node.call("x", "ask_from_a_nursery", timeout=1)


@virtual
async def test_a_task_that_runs_beside_the_handlers_may_call_its_actor():
    class Polling(GenServer):
        """Keeps a nursery open after the handler that has opened it."""

        def __init__(self):
            self.stack = AsyncExitStack()
            self.polls = 0

        @call
        async def begin(self):
            nursery = await self.stack.enter_async_context(trio.open_nursery())
            nursery.start_soon(self.poll)

        async def poll(self):
            for _ in range(5):
                await self.ref.call(Polling.count)

        @call
        async def count(self):
            await trio.sleep(0.1)
            self.polls += 1
            return self.polls

        async def terminate(self, reason):
            await self.stack.aclose()

    async with alone() as node:
        await node.start("x", Polling)
        await node.call("x", "begin")
        await trio.sleep(5)
        assert await node.call("x", "count") == 6


@virtual
async def test_deadlines_do_not_pile_up_behind_that_of_a_long_call():
    async with pair(actors={"slow": Slow, "other": Slow}) as (a, _):
        calls = a._runtime.calls
        async with trio.open_nursery() as nursery:
            nursery.start_soon(
                a.ref(Slow, "other", at="b").within(90).call, Slow.sleep, 80
            )
            for _ in range(100):
                await a.call("slow@b", "read", timeout=0.1)  # wakes the reaper
                await a.call("slow@b", "sleep", 0.2, timeout=1000)
            assert 1 <= len(calls._deadlines) < 10
