"""The shortcut `durable_call` changes nothing that callers, handlers or middleware see."""

import asyncio
import gc
import re
from collections import defaultdict
from random import Random
from unittest.mock import patch

import pytest

from clusterkit import Config, Middleware, aio, call, shortcuts
from clusterkit.aio.same_thread.calls import FirstTry
from clusterkit.durable.output_gate import OutputGate
from clusterkit.errors import (
    CallingSelf,
    CallTimeout,
    ClusterError,
    MailboxFull,
    NodeDown,
)
from tests.durable.tills import Seen
from tests.fronts.aio.boxes import (
    Box,
    expect_no_open_call,
    held,
    host,
    lost_answer,
    user,
)
from tests.fronts.aio.running import HERE, on_asyncio, until


class Clerk(aio.GenServer):
    @call
    async def ask(self) -> str:
        with pytest.raises(CallTimeout) as caught:
            await self.node.entity(Box, "k").within(1).call(Box.ask_clerk)
        return str(caught.value)


class Incoming(Middleware):
    def __init__(self):
        self.seen = defaultdict(list)

    def incoming(self, message):
        what = message.event, message.args, message.kwargs, message.peer, user.get()
        self.seen[message.actor].append(repr(what))


async def random_call(box, rng):
    user.set("ann")
    notes, cents = [str(rng.randrange(3))], rng.randint(-4, 5)
    handler, args, kwargs = rng.choice(
        [
            *[(Box.add, [cents], {}), (Box.sign, [notes], {})] * 2,
            (Box.add, [], {"cents": cents}),
            (Box.sign, [], {"notes": notes}),
            (Box.add, [], {}),
            (Box.sign, [[object()]], {}),
            *[(h, [], {}) for h in (Box.look, Box.clear, Box.crash, Box.ask_itself)],
        ]
    )
    ref = rng.choice([box, box, box.within(50), box.idempotent(rng.randrange(4))])
    asyncio.get_running_loop().call_soon(notes.append, "too late")
    try:
        answer = await ref.call(handler, *args, **kwargs)
    except ClusterError as error:
        return type(error), re.sub(r"0x\w+", "", str(error))
    if isinstance(answer, list):
        answer.append("mine")
    return answer, notes[:1], "nobody" in notes


async def play(seed, store):
    """Return the outcomes of a random program, and what middleware has seen."""
    rng, outcomes, incoming = Random(seed), [], Incoming()
    async with host(store, middleware=[incoming]) as node:
        boxes = [node.entity(Box, key) for key in "xyz"]
        for _ in range(12):
            chosen = rng.choices(boxes, k=rng.randint(1, 7))
            outcomes += await asyncio.gather(*[random_call(b, rng) for b in chosen])
            with lost_answer():
                outcomes.append(await asyncio.create_task(random_call(chosen[0], rng)))
        outcomes += [await box.call(Box.look) for box in boxes]
        expect_no_open_call(node)
    return outcomes, incoming.seen


@pytest.mark.parametrize(
    ("loop", "store"),
    [(a, b) for a in ("asyncio", "uvloop") for b in ("sqlite", "postgres")],
)
def test_a_program_has_the_same_outcome_both_ways(
    sim_seed, loop, store, taken, request, tmp_path, monkeypatch
):
    def outcome(off):
        monkeypatch.setenv(shortcuts.VARIABLE, off)
        taken.clear()
        url = tmp_path / f"boxes{off}.db"
        if store == "postgres":
            url = request.getfixturevalue("postgres").fresh_url()
        return pytest.importorskip(loop).run(play(f"{sim_seed} {loop} {store}", url))

    general = outcome("durable_call")
    assert not taken
    assert outcome("") == general
    assert len(taken) > len(general[0]) / 2


@on_asyncio
async def test_a_turn_sees_nothing_of_its_caller(sqlite_url, taken):
    async with host(sqlite_url) as node:
        user.set("ann")
        for _ in range(2):  # new, and idle
            assert await node.entity(Box, "k").call(Box.look) == [0, "nobody", True]
        assert await node.entity(Box, "k").call(Box.sign, []) == ["nobody"]
    assert taken == ["look", "look", "sign"]


@on_asyncio
async def test_giving_up_withdraws_a_queued_call_but_cuts_no_turn(sqlite_url, taken):
    async with host(sqlite_url) as node:
        box = node.entity(Box, "k")
        calls = asyncio.gather(box.call(Box.hold), box.call(Box.add, 10))
        await until(lambda: held)
        with pytest.raises(CallTimeout, match=r"within 0\.01 s, so it has taken"):
            await box.within(0.01).call(Box.add, 100)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(calls, 0)
        expect_no_open_call(node)
        held["k"].set()
        assert await box.call(Box.add, 0) == 1
    assert taken == ["hold", "add", "add", "add"]


@on_asyncio
async def test_a_repeat_takes_effect_once_and_can_be_cancelled(sqlite_url, taken):
    async with host(sqlite_url) as node:
        box = node.entity(Box, "k")
        with lost_answer():
            assert await box.call(Box.add, 1) == 1
        with patch.object(OutputGate, "confirm", lambda gate, _: gate.fail_as_stale()):
            calling = asyncio.create_task(box.call(Box.add, 1))
            await asyncio.sleep(0)
            [first] = node._target._runtime.calls.pending.values()
            await until(lambda: first.request)
            calling.cancel()
            await until(lambda: first.request.is_over)
        expect_no_open_call(node)
        assert await box.call(Box.add, 0) == 2
    assert len(taken) == 3


@on_asyncio
async def test_calls_keep_their_order_with_those_of_the_general_path(sqlite_url, taken):
    async with host(sqlite_url) as node:
        box, calls = node.entity(Box, "k"), []
        for _ in range(5):
            calls += [box.call(Box.add, 1), node.call("box/k", "add", 1)]
        answers = await asyncio.gather(*calls, return_exceptions=True)
        assert answers[:8] == [*range(1, 9)]
        assert [*map(type, answers[8:])] == [MailboxFull] * 2
        expect_no_open_call(node)
    assert len(taken) == 4


@on_asyncio
async def test_only_the_owner_of_a_key_takes_the_shortcut(sqlite_url, taken):
    async with host(sqlite_url) as a, host(sqlite_url, "b", seeds=[a.address]) as b:
        for node in (a, b):
            router = node._target._runtime.router
            await until(
                lambda r=router: len(r.placement.hosts) == 2 and not r.is_starting
            )
        for node in (a, b):
            await node.entity(Box, "k").call(Box.add, 1)
        assert taken == ["add"]


@on_asyncio
async def test_an_entity_cannot_call_itself_outside_a_turn(sqlite_url, taken):
    errors = []

    class Brief(Box, kind="brief"):
        idle = 0.01

        async def terminate(self, reason):
            try:
                await self.ref.within(1).call(Box.look)
            except ClusterError as error:
                errors.append(type(error))

    async with aio.create_cluster("a", **HERE, entities=[Brief], store=sqlite_url) as a:
        await a.entity(Brief, "k").call(Box.add, 1)
        await until(lambda: errors)
        assert (errors, taken) == ([CallingSelf], ["add"])


@on_asyncio
async def test_outgoing_middleware_sees_each_call(sqlite_url, taken):
    async with host(sqlite_url, middleware=[seen := Seen()]) as node:
        await node.entity(Box, "k").call(Box.add, 1)
    assert (seen.messages, taken) == ([("call", "add", 1)], [])


@on_asyncio
async def test_a_deadlock_is_explained(sqlite_url, taken):
    async with host(sqlite_url) as node:
        clerk = await node.start("clerk", Clerk)
        await node.entity(Box, "k").call(Box.add, 1)  # a slow load would hide the cycle
        assert "clerk@a calls box/k ask_clerk" in await clerk.call(Clerk.ask)
    assert taken[1] == "ask_clerk"


@on_asyncio
async def test_a_call_ends_with_its_node(sqlite_url, taken):
    async with host(sqlite_url, config=Config(drain_timeout=0.05)) as node:
        calling = asyncio.create_task(node.entity(Box, "k").call(Box.hold))
        await until(lambda: held)
    with pytest.raises(NodeDown) as caught:
        await calling
    assert (caught.value.outcome, taken) == ("unknown", ["hold"])


@on_asyncio
async def test_an_answered_call_needs_no_garbage_collector(sqlite_url, taken):
    def tries():
        return sum(type(o) is FirstTry for o in gc.get_objects())

    async with host(sqlite_url) as node:
        gc.disable()
        try:
            before = tries()
            await node.entity(Box, "k").call(Box.add, 1)
            assert (tries(), taken) == (before, ["add"])
        finally:
            gc.enable()
