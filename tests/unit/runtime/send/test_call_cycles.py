"""The `CallTimeout` of a call that waits for a cycle of calls names that cycle."""

from __future__ import annotations

from itertools import pairwise

import pytest
import trio

from clusterkit import Config, Entity, GenServer, Supervisor, call, cast, later
from clusterkit.errors import BadArguments, CallTimeout, ClusterError
from clusterkit.runtime.send import call_cycles as cycles
from clusterkit.testing import simulated
from tests.sim.rings import form
from tests.unit.nodes import alone, pair, virtual

BARE = r"no answer within 5 s$"


class Relaying:
    """Calls the first target of a route, which calls the next one."""

    async def go(self, route, event="relay", pause=0):
        await trio.sleep(pause)
        if route:
            await self.node.call(route[0], event, route[1:])


class Relay(Relaying, GenServer):
    @call
    async def relay(self, route):
        await self.go(route)

    @call(concurrent=True)
    async def beside(self, route):
        await self.go(route)

    @call
    async def slowly(self, route):
        await self.go(route, pause=4.5)

    @call
    async def promise(self, route):
        self.ref.cast_nowait(Relay.begin, route, "relay", repr)
        return later()

    @call
    async def fan_out(self, route):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.go, route)

    @cast
    async def begin(self, route, event, report):
        try:
            await self.go(route, event)
        except ClusterError as error:
            report(error)

    @call
    async def hang(self):
        await trio.sleep(6)


class Account(Relaying, Entity):
    @call
    async def relay(self, route):
        await self.go(route)


ACTORS = dict.fromkeys("xyz", Relay)


async def error_of_x(node, route, event):
    errors = []
    await node.cast("x", "begin", route, event, errors.append)
    await trio.sleep(5.01)
    (error,) = errors
    assert type(error) is CallTimeout
    return str(error)


@pytest.mark.parametrize("event", ["relay", "beside", "slowly", "fan_out"])
@virtual
async def test_two_actors_that_call_each_other(event):
    async with alone(actors=ACTORS) as node:
        text = await error_of_x(node, ["y", "x"], event)
    assert text.startswith(f"y@a {event}: no answer within 5 s: deadlock in a cycle")
    assert f": x@a calls y@a {event}, y@a calls x@a relay; make one" in text


@pytest.mark.parametrize("timeout", [0.01, 1, 5])
@virtual
async def test_a_caller_outside_learns_of_the_cycle_in_time(timeout):
    async with pair(actors=ACTORS) as (a, _):
        began = trio.current_time()
        with pytest.raises(CallTimeout) as caught:
            await a.call("x@b", "relay", ["y", "z", "x"], timeout=timeout)
        assert trio.current_time() - began == pytest.approx(timeout)
    cycle = "x@b calls y@b relay, y@b calls z@b relay, z@b calls x@b relay;"
    assert cycle in str(caught.value)


@simulated(seeds=[0])
async def test_a_cycle_of_actors_and_entities_on_three_nodes(sim, caplog):
    options = {"actors": ACTORS, "entities": {"account": Account}}
    nodes = await form(sim, "abc", **options)
    await trio.sleep(1)  # a redirected call would time out before the first one
    route = ["account/ann", "x@a", "y@b", "z@c", "account/bob", "account/ann"]
    with pytest.raises(CallTimeout) as caught:
        await nodes[0].call(route[0], "relay", route[1:])
    await trio.sleep(1)
    crash = next(
        r for r in caplog.records if getattr(r, "event", "") == "actor_crashed"
    )
    for caller, callee in pairwise(route):
        assert f"{caller} calls {callee} relay" in str(caught.value)
        assert f"{caller} calls {callee} relay" in crash.fields["error"]


@pytest.mark.parametrize("method", ["init", "terminate"])
@virtual
async def test_a_child_that_calls_the_supervisor_that_waits_for_it(method):
    errors = []

    async def ask(self, *_):
        try:
            await self.node.call("top", "use")
        except CallTimeout as error:
            errors.append(str(error))
            self.node._runtime.local("top").exit()

    class Top(Supervisor):
        restart = "temporary"

        @cast
        async def begin(self):
            await self.start_child("kid", type("Kid", (GenServer,), {method: ask}))
            await self.node.stop("kid")

        @call
        async def use(self): ...

    async with alone(actors={"top": Top}) as node:
        await node.cast("top", "begin")
        await trio.sleep(6)
        assert not node._runtime.awaited
    assert "kid@a calls top@a use, top@a waits for kid@a to start or stop" in errors[0]


@virtual
async def test_a_call_that_is_slow_or_promised_is_in_no_cycle():
    async with alone(actors=ACTORS) as node:
        # y calls x, but the call of x does not wait for that.
        assert (await error_of_x(node, ["y", "x"], "promise")).endswith("within 5 s")
        with pytest.raises(CallTimeout, match=BARE):
            await node.call("z", "hang")


@pytest.mark.parametrize(
    "answer", [None, 7, [7], [["x", "b"]], [["\x1b[2J", "b", "x", "relay", 0]]]
)
@virtual
async def test_a_node_that_cannot_tell_leaves_the_plain_error(answer, caplog):
    async with pair(actors=ACTORS) as (a, b):
        server = b._runtime.local("_node").server
        del server._clusterkit_handlers[cycles.AWAITED]
        if answer is not None:
            server.on_call(cycles.AWAITED)(lambda *_: answer)
        with pytest.raises(CallTimeout, match=BARE):
            await a.call("x@b", "hang")
        assert not caplog.records


@virtual
async def test_a_question_with_other_types_is_refused():
    async with pair() as (a, _):
        with pytest.raises(BadArguments):
            await a.call("_node@b", cycles.AWAITED, [], {})
        assert await a.call("_node@b", cycles.AWAITED, "nobody", 1) == []


@virtual
async def test_many_timeouts_cause_few_questions_and_hide_no_cycle():
    async def wait():
        with pytest.raises(CallTimeout):
            await a.call("z@b", "hang")

    async with pair(actors=ACTORS) as (a, b), trio.open_nursery() as nursery:
        await a.start("x", Relay)
        for _ in range(200):
            nursery.start_soon(wait)
        await trio.sleep(0.1)
        before = b._runtime.local("_node").handled
        assert "x@a calls y@b relay" in await error_of_x(a, ["y@b", "x@a"], "relay")
        assert b._runtime.local("_node").handled - before <= cycles.MAX_OUTSIDE + 1


@simulated(seeds=[0])
async def test_no_question_waits_for_a_node_that_is_not_connected(sim):
    config = Config(down_after=900, dead_after=900)
    a = await sim.start("a", config=config)
    b = await sim.start("b", config=config)
    sim.partition(["a"], ["b"])
    with pytest.raises(CallTimeout):
        await a.call(f"any@{b.address}", "get", timeout=1)
    await trio.sleep(0.01)
    assert a.kernel.peers["b"].dependents == 0
