"""Middleware sees messages at both ends, carries metadata, and may refuse them."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from contextvars import ContextVar

import pytest
import trio

from clusterkit import (
    GenServer,
    Middleware,
    Rejected,
    blocking,
    call,
    cast,
    create_client,
    stream,
)
from clusterkit.errors import ConfigError, EncodeError, RemoteFault
from clusterkit.testing import simulated
from clusterkit.wire import messages as m
from tests.entities.carts import Cart, cart, hosts, key_at
from tests.unit.runtime.intruders import hooked

once = simulated(seeds=[0])
request = ContextVar("request", default="")


class Probe(GenServer):
    intensity = (1000, 1.0)

    def __init__(self):
        self.notes = []

    @call
    def plain(self, n=1, load=b""):
        1 / n
        return [request.get(), self.caller.metadata]

    @call
    async def slow(self, n=1):
        await trio.sleep(1)
        return self.plain(n)

    @call(concurrent=True)
    async def beside(self, n=1):
        return await self.slow(n)

    @call(cancellable=True)
    async def fickle(self):
        return await self.slow()

    @stream
    async def flow(self, out, n=1, load=b""):
        return await self.slow(n)

    @cast
    def note(self, load=b""):
        self.notes.append(self.plain())

    @cast(concurrent=True)
    async def note_beside(self):
        self.note()

    @call
    def all(self):
        return self.notes


class Carrier(Middleware):
    """Carries `request`, and keeps what it has seen."""

    def __init__(self):
        self.seen = []

    def outgoing(self, message):
        message.metadata["id"] = request.get()
        yield from self.watch("out", message)

    def incoming(self, message):
        token = request.set(message.metadata.get("id"))
        yield from self.watch("in", message)
        request.reset(token)

    def watch(self, side, message):
        began, failure = trio.current_time(), None
        try:
            yield
        except Exception as error:  # which must not stop it
            failure = type(error)
        self.seen.append(
            (side, message.event, round(trio.current_time() - began), failure)
        )
        self.last = message


async def pair(sim, *middleware):
    options = {"actors": {"probe": Probe}, "middleware": middleware}
    a, b = [await sim.start(name, **options) for name in "ab"]
    await a.meet(b.address)
    return a, b


async def ask(node, target, event, *args):
    if event != "flow":
        return await node.call(target, event, *args)
    async with node.stream(target, event, *args) as opened:
        return await opened.result()


@pytest.mark.parametrize("at", "ab")
@pytest.mark.parametrize("event", ["plain", "slow", "beside", "flow"])
@once
async def test_both_sides_see_metadata_duration_and_error(sim, at, event):
    a, _ = await pair(sim, carrier := Carrier())
    request.set("r1")
    assert await ask(a, f"probe@{at}", event) == ["r1", {"id": "r1"}]
    with pytest.raises(RemoteFault):
        await ask(a, f"probe@{at}", event, 0)
    ends = [
        ("in", None),
        ("out", None),
        ("in", ZeroDivisionError),
        ("out", RemoteFault),
    ]
    assert carrier.seen == [(s, event, event != "plain", error) for s, error in ends]


@pytest.mark.parametrize("at", "ab")
@once
async def test_casts_carry_metadata_and_their_time_in_the_mailbox(sim, at):
    a, b = await pair(sim, carrier := Carrier())
    ref = a.ref(Probe, "probe", at=at)
    sim.nodes[at].pause("probe")
    request.set("r1")
    await ref.cast(Probe.note)
    ref.cast_nowait(Probe.note_beside)
    await trio.sleep(2)
    sim.nodes[at].resume("probe")
    await trio.sleep(0.1)
    last = carrier.last
    assert (last.kind, last.node, last.peer, last.type) == ("cast", at, "a", Probe)
    assert round(last.waited) == 2
    assert await b.call(f"probe@{at}", "all") == [["r1", {"id": "r1"}]] * 2


@once
async def test_the_first_is_the_outermost(sim):
    steps = []

    def step(self, message):
        steps.append(self.n)
        yield
        steps.append(-self.n)

    a, _ = await pair(sim, *(hooked(n=n, incoming=step, outgoing=step) for n in (1, 2)))
    await a.call("probe@b", "plain")
    assert steps == [1, 2, 1, 2, -2, -1, -2, -1]


def refuse():
    raise Rejected("not for clients")


@pytest.mark.parametrize(
    ("deed", "text"),
    [
        (refuse, "not for clients"),
        (lambda: 1 / 0, "ZeroDivision"),
        (bool, "not return False"),
    ],
)
@once
async def test_a_refused_message_does_not_run_and_crashes_nothing(sim, deed, text):
    guard = hooked(incoming=lambda _, seen: deed() if seen.role == "client" else None)
    a, _ = await pair(sim, guard)
    options = {"cookie": "simulated", "platform": sim.platform("app")}
    async with create_client("app", nodes=[a.address], **options) as client:
        for event in ("note", "note_beside"):
            await client.cast("probe", event)
        for event in ("plain", "slow", "beside", "flow", "unknown"):
            with pytest.raises(Rejected if deed is refuse else RemoteFault, match=text):
                await ask(client, "probe", event)
    assert await a.call("probe", "all") == []
    assert a.statistics().dropped["rejected"] == 2
    assert a.statistics().actors[-1].restarts == 0


@once
async def test_a_bug_after_the_yield_is_only_logged(sim, caplog):
    def twice(self, message):
        yield
        yield

    a, _ = await pair(sim, hooked(incoming=twice, outgoing=twice))
    assert await a.call("probe@b", "plain", 1234567) == ["", {}]
    assert "must yield only once" in caplog.text
    assert "1234567" not in caplog.text


@pytest.mark.parametrize(
    "metadata", [{"a": 1}, {"a": "x" * 8192}, dict.fromkeys(map(str, range(33)), "")]
)
@once
async def test_invalid_metadata_is_not_sent_and_counts_as_none(sim, metadata):
    a, _ = await pair(
        sim, hooked(outgoing=lambda _, seen: seen.metadata.update(metadata))
    )
    for event in ("plain", "flow"):
        with pytest.raises(EncodeError, match="metadata"):
            await ask(a, "probe@b", event)
    c = await sim.start("c")
    await c.ping(a.address)
    record = [m.CAST, "probe", "note", [], None, metadata]
    c._runtime.post_control(c.kernel.peers["a"], record)
    assert await c.call("probe@a", "all") == [["", {}]]


@once
async def test_wrong_middleware_is_refused_at_the_start(sim):
    for middleware, text in [
        (Carrier(), "must be a list"),
        ([Carrier], "no instance"),
        ([hooked(incoming=ask)], "cannot await"),
    ]:
        with pytest.raises(ConfigError, match=text):
            await sim.start("a", middleware=middleware)


@once
async def test_sampled_middleware_sees_few_messages_and_counts_all(sim):
    counts = Counter()

    class Sampled(Carrier):
        sampled, outgoing = True, Middleware.outgoing

        def unseen(self, message, n):
            counts[message.event, None] += n

    a, _ = await pair(sim, sampled := Sampled())
    for n in range(2000):
        await a.cast("probe@b", "note")
        with suppress(RemoteFault):
            await a.call("probe", "plain", n % 400)
    await trio.sleep(1)
    assert len(sampled.seen) < 100
    counts.update((event, error) for _, event, _, error in sampled.seen)
    assert counts == {
        ("note", None): 2000,
        ("plain", None): 1995,
        ("plain", ZeroDivisionError): 5,
    }


@once
async def test_middleware_can_watch_one_actor_for_a_while(sim):
    a, _ = await pair(sim)
    await a.start("other", Probe)
    with a._runtime.middleware.added(carrier := Carrier(), "probe"):
        await a.call("probe", "plain")
        await a.call("other", "all")
    await a.call("probe", "slow")
    assert carrier.seen == [("in", "plain", 0, None)]
    assert not a._runtime.middleware.is_active


@once
async def test_a_cast_that_a_host_passes_on_keeps_its_sender_and_metadata(sim):
    web, a, _ = await hosts(sim, "ab", middleware=[carrier := Carrier()])
    key = key_at(web, "b")
    options = {"cookie": "simulated", "platform": sim.platform("app")}
    async with create_client(
        "app", nodes=[a.address], middleware=[Carrier()], **options
    ) as client:
        request.set("r1")
        await client._runtime.cast("a", f"cart/{key}", "put", [1], {})
        await trio.sleep(1)
    last = carrier.last
    assert (last.node, last.peer, last.role) == ("b", client.name, "client")
    assert last.metadata == {"id": "r1"}
    assert await cart(a, key).call(Cart.get) == [1]


@pytest.mark.trio_only("makes a node in a thread of its own")
def test_the_outgoing_side_has_the_context_of_another_thread():
    options = {"actors": {"probe": Probe}, "middleware": [Carrier()]}
    with blocking.create_cluster("a", port=0, cookie="middleware", **options) as node:
        token = request.set("thread")
        assert node.call("probe", "plain")[0] == "thread"
        node.cast("probe", "note")
        request.reset(token)
        node.call("probe", "all").clear()  # a copy
        assert node.call("probe", "all") == [["thread", {"id": "thread"}]]


@pytest.mark.trio_only("makes a node in a thread of its own")
def test_another_thread_gets_the_answer_as_it_was_returned():
    class Changing(Probe):
        @call
        async def first(self):
            self.ref.cast_nowait(Probe.note)
            return self.notes

    options = {"actors": {"probe": Changing}, "middleware": [carrier := Carrier()]}
    with blocking.create_cluster("a", port=0, cookie="middleware", **options) as node:
        assert [len(node.call("probe", "first")) for _ in range(5)] == [*range(5)]
    assert ("out", "first", 0, None) in carrier.seen


@pytest.mark.parametrize("at", "ab")
@pytest.mark.parametrize("event", ["fickle", "beside", "flow"])
@once
async def test_both_sides_see_a_cancellation(sim, at, event):
    errors = []

    def watch(self, message):
        try:
            yield
        except BaseException as error:
            errors.append(type(error))

    a, _ = await pair(sim, hooked(incoming=watch, outgoing=watch))
    with trio.move_on_after(0.5):
        await ask(a, f"probe@{at}", event)
    await trio.sleep(1)
    assert errors == [trio.Cancelled] * 2
    assert sim.nodes[at].statistics().actors[-1].restarts == 0


@once
async def test_large_messages_carry_metadata(sim):
    a, _ = await pair(sim, Carrier())
    request.set("r1")
    for event in ("plain", "flow"):
        assert (await ask(a, "probe@b", event, 1, bytes(300_000)))[0] == "r1"
    await a.cast("probe@b", "note", bytes(300_000))
    assert await a.call("probe@b", "all") == [["r1", {"id": "r1"}]]
