"""Stopping an actor or its node: work in progress may finish, within a time limit."""

from __future__ import annotations

from random import Random

import pytest
import trio

from clusterkit import GenServer, call, cast, later
from clusterkit.errors import ActorDown, NodeDown, RemoteFault
from clusterkit.node.commands.server import CommandServer
from clusterkit.testing import MemoryNetwork
from tests.promises import Promise
from tests.unit.nodes import alone, on_network, pair, statistics_of, virtual


class Busy(GenServer):
    """Has handlers that take time, and promises answers."""

    def __init__(self, log=None):
        self.log = log if log is not None else []
        self.waiting = []

    async def terminate(self, reason):
        self.log.append(f"terminate {reason}")

    async def handle_info(self, message):
        self.waiting.pop().reply(message)

    @call(concurrent=True)
    async def work(self, seconds):
        await trio.sleep(seconds)
        self.log.append("worked")
        return "done"

    @cast(concurrent=True)
    async def begin(self, seconds):
        await trio.sleep(seconds)
        self.log.append("worked")

    @call
    async def promise(self):
        self.waiting.append(self.caller)
        return later()

    @call
    async def promise_after(self, seconds):
        self.send_after(seconds, "in time")
        return await self.promise()

    @cast
    async def keep(self, value):
        self.waiting.pop().reply(value)

    @call
    async def leave(self):
        self.exit()

    @cast
    async def crash(self):
        raise ValueError("broken")

    @cast
    async def hang(self):
        await trio.sleep_forever()

    @cast
    async def toil(self, seconds):
        await trio.sleep(seconds)
        self.log.append("toiled")

    @call
    async def ping(self):
        return "pong"

    @call(concurrent=True)
    async def stop_myself(self):
        await self.node.stop(self.name)
        return "soon"


async def outcome(ref, handler, *args, into):
    try:
        into.append(await ref.within(500).call(handler, *args))
    except (ActorDown, NodeDown, RemoteFault) as error:
        into.append(type(error))


@Promise("shutdown-loses-no-work")
@virtual
async def test_a_stop_waits_for_concurrent_handlers_before_terminate():
    async with alone() as node, trio.open_nursery() as nursery:
        log, answers = [], []
        ref = await node.start("x", Busy, log)
        await ref.cast(Busy.begin, 2)
        nursery.start_soon(lambda: outcome(ref, Busy.work, 3, into=answers))
        await trio.sleep(1)
        await node.stop("x")
        await trio.testing.wait_all_tasks_blocked()
        assert answers == ["done"]
        assert log == ["worked", "worked", "terminate shutdown"]


@Promise("shutdown-loses-no-work")
@virtual
async def test_a_stop_waits_for_promised_answers():
    async with pair(actors={"x": Busy}) as (a, b), trio.open_nursery() as nursery:
        ref, answers = a.ref(Busy, "x", at="b"), []
        nursery.start_soon(lambda: outcome(ref, Busy.promise, into=answers))
        await trio.sleep(1)
        caller = b._runtime.local("x").server.waiting[0]
        nursery.start_soon(b.stop, "x")
        await trio.sleep(3)
        assert statistics_of(b, "x") is not None
        caller.reply("kept")
        await trio.sleep(0.1)
        assert answers == ["kept"]
        assert statistics_of(b, "x") is None


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("how", ["cast", "timer"])
@virtual
async def test_casts_and_timers_are_handled_while_the_actor_stops(how):
    async with alone() as node, trio.open_nursery() as nursery:
        ref, answers = await node.start("x", Busy), []
        event = Busy.promise_after if how == "timer" else Busy.promise
        args = (3,) if how == "timer" else ()
        nursery.start_soon(lambda: outcome(ref, event, *args, into=answers))
        await trio.sleep(1)
        nursery.start_soon(node.stop, "x")
        await trio.sleep(1)
        if how == "cast":
            await ref.cast(Busy.keep, "in time")
        await trio.sleep(2)
        assert answers == ["in time"]
        assert statistics_of(node, "x") is None


@virtual
async def test_an_actor_that_stops_refuses_calls():
    async with alone() as node, trio.open_nursery() as nursery:
        ref = await node.start("x", Busy)
        await ref.cast(Busy.begin, 5)
        await trio.sleep(1)
        nursery.start_soon(node.stop, "x")
        await trio.sleep(1)
        began = trio.current_time()
        for _ in range(3):
            with pytest.raises(ActorDown):
                await ref.call(Busy.ping)
        assert trio.current_time() - began < 0.1
        assert statistics_of(node, "x") is not None


@virtual
async def test_a_stop_waits_no_longer_than_drain_timeout():
    async with alone(config={"drain_timeout": 4.0}) as node:
        async with trio.open_nursery() as nursery:
            log, answers = [], []
            ref = await node.start("x", Busy, log)
            nursery.start_soon(lambda: outcome(ref, Busy.work, 1000, into=answers))
            nursery.start_soon(lambda: outcome(ref, Busy.promise, into=answers))
            await trio.sleep(1)
            began = trio.current_time()
            await node.stop("x")
            assert trio.current_time() - began == pytest.approx(4)
            await trio.testing.wait_all_tasks_blocked()
            assert answers == [ActorDown, ActorDown]
            assert log == ["terminate shutdown"]


@virtual
async def test_a_serial_handler_finishes_even_after_drain_timeout():
    async with alone(config={"drain_timeout": 4.0}) as node:
        log = []
        ref = await node.start("x", Busy, log)
        await ref.cast(Busy.begin, 2)
        await ref.cast(Busy.toil, 20)
        await trio.sleep(1)
        await node.stop("x")
        assert log == ["worked", "toiled", "terminate shutdown"]


@virtual
async def test_a_stop_does_not_wait_for_abandoned_calls():
    async with pair(actors={"x": Busy}) as (a, b), trio.open_nursery() as nursery:
        ref = a.ref(Busy, "x", at="b")
        for event, args in ((Busy.promise, ()), (Busy.work, (1000,))):
            nursery.start_soon(lambda e=event, s=args: outcome(ref, e, *s, into=[]))
        await trio.sleep(1)
        began = trio.current_time()
        nursery.cancel_scope.deadline = began + 2
        with trio.CancelScope(shield=True):
            await b.stop("x")
            assert trio.current_time() - began == pytest.approx(2, abs=0.1)


@virtual
async def test_a_crash_cancels_concurrent_handlers_at_once():
    async with alone() as node, trio.open_nursery() as nursery:
        log, answers = [], []
        ref = await node.start("x", Busy, log)
        nursery.start_soon(lambda: outcome(ref, Busy.work, 1000, into=answers))
        await trio.sleep(1)
        await ref.cast(Busy.crash)
        await trio.sleep(1)
        assert answers == [ActorDown]
        assert log == ["terminate ValueError"]


@virtual
async def test_a_crash_while_the_actor_stops_ends_the_wait():
    async with alone() as node, trio.open_nursery() as nursery:
        log, answers = [], []
        ref = await node.start("x", Busy, log)
        nursery.start_soon(lambda: outcome(ref, Busy.work, 1000, into=answers))
        await trio.sleep(1)
        nursery.start_soon(node.stop, "x")
        await trio.sleep(1)
        await ref.cast(Busy.crash)
        await trio.sleep(1)
        assert answers == [ActorDown]
        assert log == ["terminate ValueError"]
        assert statistics_of(node, "x") is None


@virtual
async def test_exit_waits_for_concurrent_handlers_but_not_for_promised_answers():
    async with alone() as node, trio.open_nursery() as nursery:
        log, answers = [], []
        ref = await node.start("x", Busy, log)
        nursery.start_soon(lambda: outcome(ref, Busy.promise, into=answers))
        await ref.cast(Busy.begin, 3)
        await trio.sleep(1)
        await ref.call(Busy.leave)
        assert log == []
        await trio.sleep(3)
        assert answers == [ActorDown]
        assert log == ["worked", "terminate normal"]
        assert await ref.call(Busy.ping) == "pong"
        await node.stop("x")


@virtual
async def test_a_concurrent_handler_that_stops_its_actor_can_answer():
    async with alone() as node:
        ref = await node.start("x", Busy)
        began = trio.current_time()
        assert await ref.call(Busy.stop_myself) == "soon"
        await trio.testing.wait_all_tasks_blocked()
        assert statistics_of(node, "x") is None
        assert trio.current_time() == began


@virtual
async def test_an_actor_without_open_calls_stops_at_once():
    async with alone() as node:
        ref = await node.start("x", Busy)
        assert await ref.call(Busy.work, 1) == "done"
        began = trio.current_time()
        await node.stop("x")
        assert trio.current_time() == began


@virtual
async def test_a_waiting_tool_does_not_delay_a_stop():
    class Brief(Busy):
        _lingers = CommandServer._lingers

    async with alone() as node, trio.open_nursery() as nursery:
        answers, ref = [], await node.start("x", Brief)
        nursery.start_soon(lambda: outcome(ref, Busy.work, 1000, into=answers))
        await trio.sleep(1)
        await node.stop("x")
        await trio.testing.wait_all_tasks_blocked()
        assert answers == [ActorDown]
        assert trio.current_time() < 1.1


@Promise("shutdown-loses-no-work")
@virtual
async def test_leaving_the_block_lets_concurrent_handlers_finish():
    network, log, answers = MemoryNetwork(Random(0)), [], []
    async with on_network(network, "a") as a, trio.open_nursery() as nursery:
        async with on_network(network, "b") as b:
            await b.start("x", Busy, log)
            await a.kernel.connect(b.address)
            ref = a.ref(Busy, "x", at="b")
            nursery.start_soon(lambda: outcome(ref, Busy.work, 3, into=answers))
            await trio.sleep(1)
        assert log == ["worked", "terminate shutdown"]
        assert answers == ["done"]


@Promise("terminate-despite-hang")
@virtual
async def test_an_actor_that_hangs_does_not_prevent_others_from_stopping():
    logs = {name: [] for name in ("one", "stuck", "two", "hung", "three")}
    async with alone(config={"drain_timeout": 10.0}) as node:
        for name, log in logs.items():
            await node.start(name, Busy, log)
        await node.cast("stuck", "hang")
        await node.cast("hung", "hang")
        await node.cast("two", "toil", 3)
        await trio.sleep(1)
        began = trio.current_time()
    assert trio.current_time() - began <= 15
    assert logs == {
        "one": ["terminate shutdown"],
        "stuck": [],
        "two": ["toiled", "terminate shutdown"],
        "hung": [],
        "three": ["terminate shutdown"],
    }


@Promise("shutdown-loses-no-work")
@virtual
async def test_an_actor_can_call_those_started_before_it_until_it_stops():
    class Front(Busy):
        @cast
        async def ask_behind(self):
            await trio.sleep(1)
            self.log.append(await self.node.call("behind", "ping"))

    log = []
    async with alone() as node:
        await node.start("behind", Busy)
        await node.start("front", Front, log)
        await node.cast("front", "ask_behind")
        await node.cast("front", "ask_behind")
    assert log == ["pong", "pong", "terminate shutdown"]


@virtual
async def test_callers_of_an_actor_that_hangs_get_actor_down():
    network, answers = MemoryNetwork(Random(0)), []
    config = {"drain_timeout": 5.0}
    async with on_network(network, "a") as a, trio.open_nursery() as nursery:
        async with on_network(network, "b", config=config) as b:
            await b.start("x", Busy)
            await a.kernel.connect(b.address)
            ref = a.ref(Busy, "x", at="b")
            await ref.cast(Busy.hang)
            nursery.start_soon(lambda: outcome(ref, Busy.ping, into=answers))
            await trio.sleep(1)
            began = trio.current_time()
        assert trio.current_time() - began <= 1.5 * 5
        await trio.testing.wait_all_tasks_blocked()
        assert answers == [ActorDown]


@virtual
async def test_an_actor_started_while_the_node_stops_is_stopped_too():
    log = []

    class Parting(GenServer):
        async def terminate(self, reason):
            await self.node.start("late", Busy, log)

    async with alone() as node:
        await node.start("x", Parting)
    assert log == ["terminate shutdown"]


@pytest.mark.parametrize("waits_for", ["start", "stop"])
@virtual
async def test_start_and_stop_raise_node_down_when_the_node_has_ended(waits_for):
    class Endless(GenServer):
        async def init(self):
            if waits_for == "start":
                await trio.sleep_forever()

        async def terminate(self, reason):
            await trio.sleep_forever()

    ended = []

    async def wait(node):
        one = (node.start, "y", Endless) if waits_for == "start" else (node.stop, "x")
        with pytest.raises(NodeDown, match="this node has ended"):
            await one[0](*one[1:])
        ended.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        async with alone(config={"drain_timeout": 3.0}) as node:
            if waits_for == "stop":
                await node.start("x", Endless)
            nursery.start_soon(wait, node)
            await trio.sleep(1)
        await trio.testing.wait_all_tasks_blocked()
        assert len(ended) == 1


@virtual
async def test_a_call_on_a_node_that_has_ended_raises():
    async with alone() as node:
        ref = await node.start("x", Busy)
    with pytest.raises(NodeDown, match="this node has ended"):
        await ref.call(Busy.ping)


@pytest.mark.parametrize("event", ["end", "end_beside"])
@virtual
async def test_an_actor_may_shut_its_own_node_down(event):
    class Ending(Busy):
        @call
        async def end(self):
            await self.node.shutdown()

        @call(concurrent=True)
        async def end_beside(self):
            await self.node.shutdown()

    log = []
    async with alone() as node:
        await node.start("first", Busy, log)
        await node.start("x", Ending)
        await node.start("last", Busy, log)
        began = trio.current_time()
        await node.call("x", event)
    assert trio.current_time() - began < 0.1
    assert log == ["terminate shutdown"] * 2


@virtual
async def test_a_stop_after_a_cancelled_start_ends():
    class Stubborn(GenServer):
        async def init(self):
            with trio.CancelScope(shield=True):
                await trio.sleep(5)

    starting = trio.CancelScope()

    async def start(node):
        with starting:
            await node.start("x", Stubborn)

    async with alone() as node, trio.open_nursery() as nursery:
        nursery.start_soon(start, node)
        await trio.sleep(1)
        nursery.start_soon(node.stop, "x")
        await trio.sleep(1)
        starting.cancel()
        await trio.sleep(5)
        assert statistics_of(node, "x") is None
