"""The handler of a cast waits out a full or restarting callee; other callers do not."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit import Entity, GenServer, call, cast
from clusterkit.errors import (
    CallTimeout,
    ClusterError,
    MailboxFull,
    NodeDown,
    NodeUnknown,
    NoSuchActor,
)
from tests.promises import Promise

from .scenes import once, relay, restart, restarts, sink, two_nodes, until


def caller(sim, outcomes):
    """Return an actor that notes the outcome of each of its calls, and its seconds."""

    class Caller(GenServer):
        @cast
        async def by_cast(self, to, timeout):
            began = sim.now
            try:
                outcome = await self.node.call(to, "ask", timeout=timeout)
            except ClusterError as error:
                outcome = error
            outcomes.append((outcome, sim.now - began))

        @call
        async def by_call(self, to):
            await self.by_cast(to, 5)

    return Caller


async def with_full_sink(sim, place, outcomes, seconds, policy=None):
    on_a, on_b = {"caller": caller(sim, outcomes)}, {}
    (on_a if place == "a" else on_b)["sink"] = sink([], seconds, size=2, policy=policy)
    a, _ = await two_nodes(sim, on_a, on_b)
    for n in range(3 if place == "a" else 4):
        await a.cast(f"sink@{place}", "put", n)
        await trio.sleep(0.01)
    return a


@Promise("call-from-cast-waits")
@pytest.mark.parametrize("place", ["a", "b"])
@once
async def test_a_full_callee_answers_when_it_has_room(sim, place):
    a = await with_full_sink(sim, place, outcomes := [], 0.5)
    await a.call("caller", "by_call", f"sink@{place}")
    await a.cast("caller", "by_cast", f"sink@{place}", 5)
    await until(lambda: len(outcomes) == 2)
    (refusal, at_once), (answer, _) = outcomes
    assert (type(refusal), at_once) == (MailboxFull, 0)
    assert answer in (3, 4)


@Promise("call-from-cast-waits")
@pytest.mark.parametrize("place", ["a", "b"])
@pytest.mark.parametrize(("policy", "waits"), [("wait", 2), ("raise", 0)])
@once
async def test_a_callee_that_stays_full_refuses(sim, place, policy, waits):
    a = await with_full_sink(sim, place, outcomes := [], 100, policy)
    await a.cast("caller", "by_cast", f"sink@{place}", 2)
    await until(lambda: outcomes)
    assert [(type(e), s) for e, s in outcomes] == [(MailboxFull, pytest.approx(waits))]


@Promise("call-ends-in-time")
@Promise("call-from-cast-waits")
@once
async def test_a_call_that_was_sent_after_the_wait_may_have_run(sim):
    a = await with_full_sink(sim, "a", outcomes := [], 1)
    await a.cast("caller", "by_cast", "sink", 2.5)
    await until(lambda: outcomes)
    assert [(type(e), s) for e, s in outcomes] == [(CallTimeout, pytest.approx(2.5))]


@Promise("call-from-cast-waits")
@once
async def test_a_full_entity_is_waited_for(sim):
    class Slow(Entity):
        mailbox = 2

        @cast
        async def put(self):
            await trio.sleep(0.5)

        @call
        async def ask(self):
            return "here"

    actors = {"caller": caller(sim, outcomes := [])}
    a = await sim.start("a", actors=actors, entities={"slow": Slow})
    for _ in range(3):
        await a.cast("slow/1", "put")
        await trio.sleep(0.01)
    await a.cast("caller", "by_cast", "slow/1", 5)
    await until(lambda: outcomes)
    assert outcomes[0][0] == "here"


@Promise("call-from-cast-waits")
@pytest.mark.parametrize("disk", [True, False])
@once
async def test_a_restarting_callee_answers_when_it_is_back(sim, disk):
    actors = {"caller": caller(sim, outcomes := [])}, {"sink": sink([])}
    a, _ = await two_nodes(sim, *actors, disk=disk)
    await sim.stop("b")
    await a.call("caller", "by_call", "sink@b")
    await a.cast("caller", "by_cast", "sink@b", 5)
    await trio.sleep(3)
    await sim.restart("b")
    await until(lambda: len(outcomes) == 2)
    assert isinstance(outcomes[0][0], NodeDown | NodeUnknown)
    assert outcomes[1][0] == 0


@Promise("call-from-cast-waits")
@pytest.mark.parametrize("disk", [True, False])
@once
async def test_each_restart_of_a_callee_is_waited_for(sim, disk):
    actors = {"caller": caller(sim, outcomes := [])}, {"sink": sink([])}
    a, _ = await two_nodes(sim, *actors, disk=disk)
    for _ in range(2):
        await sim.stop("b")
        await a.cast("caller", "by_cast", "sink@b", 5)
        await trio.sleep(1)
        await sim.restart("b")
        await trio.sleep(31)  # so b is no longer expected back from that restart
    assert [answer for answer, _ in outcomes] == [0, 0]


@Promise("call-from-cast-waits")
@pytest.mark.parametrize("disk", [True, False])
@once
async def test_a_timeout_of_30_s_covers_a_restart_that_is_nearly_as_long(sim, disk):
    actors = {"caller": caller(sim, outcomes := [])}, {"sink": sink([])}
    a, _ = await two_nodes(sim, *actors, disk=disk)
    await sim.stop("b")
    await a.cast("caller", "by_cast", "sink@b", 30)
    await trio.sleep(29)
    await sim.restart("b")
    await until(lambda: outcomes)
    assert outcomes[0][0] == 0


@Promise("call-from-cast-waits")
@once
async def test_the_wait_ends_with_the_timeout_and_30_s_after_the_end(sim):
    actors = {"caller": caller(sim, outcomes := [])}, {"sink": sink([])}
    a, _ = await two_nodes(sim, *actors, disk=True)
    await sim.stop("b")
    await a.cast("caller", "by_cast", "sink@b", 4)
    await trio.sleep(31)
    await a.cast("caller", "by_cast", "sink@b", 4)
    await until(lambda: len(outcomes) == 2)
    assert [(type(e), e.outcome, s) for e, s in outcomes] == [
        (NodeDown, "not sent", pytest.approx(4)),
        (NodeDown, "not sent", 0),
    ]


@Promise("call-ends-in-time")
@once
async def test_a_call_without_an_answer_after_a_restart_is_in_doubt(sim):
    class Mute(GenServer):
        @call
        async def ask(self):
            await trio.sleep(100)

    actors = {"caller": caller(sim, outcomes := [])}, {"mute": Mute}
    a, _ = await two_nodes(sim, *actors, disk=True)
    await sim.stop("b")
    await a.cast("caller", "by_cast", "mute@b", 5)
    await trio.sleep(1)
    await sim.restart("b")
    await until(lambda: outcomes)
    assert [(type(e), e.outcome) for e, _ in outcomes] == [(NodeDown, "unknown")]


@Promise("call-from-cast-waits")
@once
async def test_a_callee_that_starts_after_its_node_is_waited_for(sim):
    a, b = await two_nodes(sim, {"caller": caller(sim, outcomes := [])}, disk=True)
    generated = await b.start(None, sink([]))
    b = await restart(sim, "b")
    await until(lambda: a.kernel.is_connected("b"))
    await a.cast("caller", "by_cast", f"{generated.name}@b", 5)
    await a.cast("caller", "by_cast", "sink@b", 5)
    await trio.sleep(2)
    await b.start("sink", sink([]))
    await until(lambda: len(outcomes) == 2)
    (gone, seconds), (answer, _) = outcomes
    assert (type(gone), answer) == (NoSuchActor, 0)
    assert seconds < 0.1


@once
async def test_a_node_that_has_just_started_waits_for_its_ring(sim):
    a, _ = await two_nodes(sim, {}, {"sink": sink(done := [])})
    c = await sim.start("c", seeds=[a.address])
    await c.cast("sink@b", "put", 1)
    await until(lambda: done)
    with pytest.raises(NodeUnknown):
        await c.call("sink@nowhere", "ask")


async def after_b_has_left(sim, done):
    a, _ = await two_nodes(sim, {"relay": relay("sink@b")}, {"sink": sink(done)})
    await sim.stop("b")
    await until(lambda: "b" not in a.kernel.peers)
    for n in range(3):
        await a.cast("relay", "put", n)
    await until(lambda: [link.outbox for link in a.kernel.links()] == [3], within=1)
    return a


@Promise("cast-is-handled")
@once
async def test_a_handlers_casts_for_a_node_that_has_left_wait_in_an_outbox(sim):
    a = await after_b_has_left(sim, done := [])
    with pytest.raises(NodeUnknown):
        await a.cast("sink@b", "put", "of other code")
    await trio.sleep(25)
    await sim.restart("b")
    await until(lambda: len(done) == 3)
    await a.cast("sink@b", "put", 3)
    await until(lambda: len(done) == 4)
    assert (done, restarts(a)) == ([0, 1, 2, 3], 0)


@Promise("cast-is-handled")
@Promise("lost-cast-leaves-trace")
@once
async def test_they_are_undelivered_after_30_s(sim):
    a, began = await after_b_has_left(sim, []), sim.now
    await until(lambda: a.statistics().undelivered == {"b": 3})
    assert 30 <= sim.now - began < 35
    assert (a.kernel.links(), restarts(a)) == ((), 0)


@once
async def test_they_do_not_delay_the_shutdown_of_their_sender(sim):
    a, began = await after_b_has_left(sim, []), sim.now
    await sim.stop("a")
    assert sim.now - began < 1
    assert a.statistics().undelivered == {"b": 3}


@Promise("cast-is-handled")
@pytest.mark.parametrize("returns", [True, False])
@once
async def test_casts_that_a_leaving_node_has_returned_are_kept_as_long(sim, returns):
    a, _ = await two_nodes(sim, {}, {"sink": sink(done := [], 0.3)})
    for n in range(60):
        await a.cast("sink@b", "put", n)
    await restart(sim, "b", away=25) if returns else await sim.stop("b")
    began = sim.now
    await until(lambda: 59 in done or a.statistics().undelivered)
    assert not a.statistics().undelivered if returns else 25 < sim.now - began < 35


def asker(base, done):
    """Return an actor that can do without the answer of a sink on b."""

    class Asker(base):
        @cast
        async def put(self, n):
            with suppress(ClusterError):
                await self.node.call("sink@b", "ask", timeout=30)
            await trio.sleep(0.1)
            done.append(n)

    return Asker


@once
async def test_a_moving_entity_of_an_ending_host_waits_for_no_restart(sim):
    a, _ = await two_nodes(sim, {}, {"sink": sink([])}, disk=True)
    options = {"seeds": [a.address], "entities": {"asker": asker(Entity, done := [])}}
    c = await sim.start("c", **options)
    await sim.start("d", **options)
    await until(lambda: len(a._runtime.router.placement.hosts) == 2)
    await c.call("sink@b", "ask")
    await sim.stop("b")
    key = next(k for k in "0123456789" if a.owner(k, kind="asker").id == "c")
    await a.cast(f"asker/{key}", "put", 0)
    await trio.sleep(1)
    assert not done
    await sim.stop("c")
    assert done == [0]


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("sender", ["a", "c"])
@once
async def test_a_call_to_a_node_that_is_away_costs_a_shutdown_no_backlog(sim, sender):
    a, _ = await two_nodes(sim, {"asker": asker(GenServer, done := [])})
    await sim.start("c", seeds=[a.address])
    await sim.converged()
    await sim.stop("b")
    for n in range(40):
        await sim.nodes[sender].cast("asker@a", "put", n)
    await trio.sleep(1)
    await sim.stop("a")
    assert done == list(range(40))


@Promise("cast-is-handled")
@pytest.mark.parametrize("disk", [True, False])
@once
async def test_a_handlers_cast_waits_for_the_restart_of_the_only_host(sim, disk):
    kinds = {"sink": type("Sinks", (sink(done := []), Entity), {})}
    actors = {"relay": relay("sink/1", size=2), "first": relay("relay")}
    a = await sim.start("a", actors=actors)
    await sim.start("b", seeds=[a.address], entities=kinds, disk=disk)
    await a.call("sink/1", "ask")
    await sim.stop("b")
    for n in range(6):
        await a.cast("first", "put", n)
    with pytest.raises(NodeDown):
        await a.cast("sink/1", "put", "of other code")
    await trio.sleep(10)
    await sim.restart("b")
    await until(lambda: len(done) == 6)
    assert (done, restarts(a)) == (list(range(6)), 0)


@once
async def test_the_restart_of_another_node_does_not_prolong_the_wait_for_a_host(sim):
    a, _ = await two_nodes(sim, {"relay": relay("sink/1")}, disk=True)
    await sim.stop("b")
    await a.cast("relay", "put", 0)
    await until(lambda: restarts(a), within=6)
