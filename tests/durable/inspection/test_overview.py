"""The overview: snapshots of the whole cluster, actions, and traces."""

import logging
from functools import wraps

import pytest
import trio

from clusterkit import Config, Entity, GenServer, Rejected, Supervisor, call, cast
from clusterkit.errors import BadArguments, ClusterError, NodeDown, RemoteFault
from clusterkit.node.overview.overview import overview_of
from clusterkit.node.overview.serialization import from_plain, to_plain
from clusterkit.node.overview.snapshot import Snapshot
from clusterkit.node.overview.tracer import KEEPALIVE, MAX_TRACES, PER_SECOND
from clusterkit.testing.sim import simulate
from tests.sim.rings import form, until


class Worker(GenServer):
    @call
    async def work(self, seconds):
        await trio.sleep(seconds)

    @cast
    def note(self, value):
        pass

    @call
    def fail(self, text):
        raise ValueError(text)


class Once(Worker):
    restart = "temporary"


class Vault(Worker):
    __clusterkit_secret__ = {"fail"}
    intensity = (0, 5.0)


class Misspelt(Worker):
    __clusterkit_secret__ = {"nte"}


class Cart(Entity, Worker):
    pass


class Shop(Supervisor):
    async def init(self):
        await self.start_child("till", Worker)
        await self.start_child("vault", Vault)


def simulated(main):
    @wraps(main, assigned=("__name__",))
    def test():
        simulate(main)

    del test.__wrapped__
    return test


async def look(node):
    """Return the members in the next snapshot."""
    overview = overview_of(node)
    snapshot = await overview.snapshot(overview.latest)
    assert from_plain(Snapshot, to_plain(snapshot)) == snapshot
    return {member.name: member for member in snapshot.members}


def actors(member):
    return {row.name: row for row in member.report.actors}


async def crash(node, target, text="boom"):
    with pytest.raises(RemoteFault):
        await node.call(target, "fail", text)


@simulated
async def test_a_snapshot_has_the_rates_of_all_members(sim):
    a, b = await form(sim, "ab", actors={"w": Worker})
    b.set_online(False)
    await look(a)
    for _ in range(10):
        await a.call("w@b", "work", 0.05)
    seen = await look(a)
    row, report = actors(seen["b"])["w"], seen["b"].report
    assert row.rate * report.period == pytest.approx(10)
    assert row.handler_time == pytest.approx(0.05, rel=0.1)
    assert report.links[0].traffic.received_messages >= row.rate
    assert "link_up" in [event.name for event in report.events]
    assert seen["b"].status == "offline"
    assert seen["a"].share + seen["b"].share == pytest.approx(1)


@simulated
async def test_of_many_actors_the_notable_ones_are_shown(sim):
    a, b = await form(sim, "ab")
    for number in range(300):
        await b.start(f"w{number}", Worker)
    await b.start("shop", Shop)
    await b.start("once", Once)
    await look(a)
    b.pause("w298")
    await b.cast("w298", "note", 1)
    await b.cast("w299", "note", 1)
    await crash(b, "till", "x" * 50_000)
    await crash(b, "once")
    member = (await look(a))["b"]
    rows = actors(member)
    assert {"w298", "w299", "till", "shop"} < set(rows)
    assert (len(rows), member.report.actors_left_out) == (60, 244)
    assert rows["once"].state == "given_up"
    for name in ("once", "till"):
        assert "raise ValueError(text)" in rows[name].crash.traceback


@simulated
async def test_entities_are_shown_by_kind(sim):
    a = await sim.start("a", entities={"cart": Cart})
    await a.call("cart/x", "work", 0)
    await crash(a, "cart/y")
    row = actors((await look(a))["a"])["cart/*"]
    assert (row.restarts, row.crash.actor, row.handled) == (1, "cart/y", 2)


@simulated
async def test_a_report_shrinks_to_the_largest_message(sim):
    many = {f"w{number}": Worker for number in range(60)}
    a, _ = await form(sim, "ab", actors=many, config=Config(max_message=4096))
    assert 0 < (await look(a))["b"].report.actors_left_out < 60


@simulated
async def test_viewers_share_a_gathering_and_leave_nothing_behind(sim):
    nodes = a, b = await form(sim, "ab")
    async with trio.open_nursery() as nursery:
        for _ in range(50):
            nursery.start_soon(overview_of(a).snapshot)
    assert overview_of(a).latest.number == 1
    assert b._runtime.middleware.is_active
    await trio.sleep(8)
    for node in nodes:
        assert not node._runtime.middleware.is_active
        assert not [
            t for t in node._runtime._nursery.child_tasks if "overview" in t.name
        ]
    await sim.stop("a")
    with pytest.raises(NodeDown):
        await look(a)


@simulated
async def test_members_without_a_report_delay_nobody(sim):
    a, _, c, d = await form(sim, "abcd")
    del c._runtime.local("_node").server._clusterkit_handlers["report"]
    d._runtime.local("_node").server.on_call("report")(
        lambda *_: {"period": float("nan")}
    )
    await look(a)
    sim.pause("b")
    with trio.fail_after(2.6):
        await look(a)
        seen = await look(a)
    assert "slow" in seen["b"].problem
    assert seen["b"].report_age > 2
    assert "report" in seen["c"].problem
    assert "invalid: period" in seen["d"].problem
    await until(lambda: a.members.state("b") == "dead", 60)
    dead = (await look(a))["b"]
    assert (dead.report, dead.why[-1][:4]) == (None, "dead")
    sim.resume("b")
    await until(lambda: a.members.state("b") == "alive", 60)
    assert (await look(a))["b"].problem == ""


@simulated
async def test_a_relay_that_hangs_does_not_hide_its_group(sim):
    a, *_ = await form(sim, "abcde", config=Config(full_mesh=4))
    assert all(member.report for member in (await look(a)).values())
    sim.pause("b")
    assert [name for name, m in (await look(a)).items() if m.problem] == ["b"]


@simulated
async def test_only_valid_queries_of_members_are_answered(sim):
    a, b = await form(sim, "ab")
    stranger = await sim.start("x")
    stranger.kernel.set_address(b.info)
    for query, n in {"report": 2, "reports": 3, "act": 3, "trace": 3}.items():
        with pytest.raises(Rejected, match="only to members"):
            await stranger._runtime.call("b", "_node", query, [1] * n, {}, 5)
        with pytest.raises(BadArguments):
            await a._runtime.call("b", "_node", query, [None] * n, {}, 5)


def test_actions_reach_any_node_and_are_logged(caplog):
    async def main(sim):
        a, b = await form(
            sim, "ab", actors={"once": Once, "shop": Shop}, on_exit="stay"
        )
        await b.start("given", Worker())
        act = overview_of(a).act
        for action, state in {"pause": "paused", "resume": "running"}.items():
            await act(action, "b", "once", by="ann")
            assert actors((await look(a))["b"])["once"].state == state
        for name in ("once", "vault", "shop"):
            for restarts in range(1, 6):
                await act("restart", "b", name, by="ann")
                assert actors((await look(a))["b"])[name].restarts == restarts
        for name in ("given", "command", "_node", "cart/*", "nobody", ""):
            with pytest.raises(ClusterError, match=r"cannot restart|no actor"):
                await act("restart", "b", name, by="ann")
        await act("drain", "b", by="ann")
        await until(lambda: b.phase == "ended")
        await act("remove", "b", by="ann")
        assert list(await look(a)) == ["a"]

    caplog.set_level(logging.INFO, "clusterkit")
    simulate(main)
    assert "action=pause node=b actor=once by=ann via=a" in caplog.text


@simulated
async def test_a_trace_is_bounded_keeps_failures_and_ends_by_itself(sim):
    a, b = await form(sim, "ab", actors={"w": Worker})
    trace = overview_of(a).trace
    first = await trace("b", "w", "", 0)
    await b.cast("w", "note", bytes(10_000))
    for number in range(499):
        await a.cast("w@b", "note", number)
    await crash(a, "w@b")
    batch = await trace("b", "w", first.run, first.last)
    assert (batch.last, len(batch.messages)) == (501, PER_SECOND + 1)
    assert batch.messages[0].arguments == "<bytes of 10000>"
    last = batch.messages[-1]
    assert (last.sender, last.outcome, last.error) == (
        "a",
        "failed",
        "ValueError: boom",
    )
    for number in range(1, MAX_TRACES):
        await trace("b", f"cart/{number}", "", 0)
    with pytest.raises(Rejected, match="end one trace"):
        await trace("b", "cart/more", "", 0)
    await trio.sleep(KEEPALIVE + 1)
    assert not b._runtime.middleware.is_active


@simulated
async def test_a_trace_shows_a_rejected_cast_as_the_crash_that_it_is(sim):
    class Strict(GenServer):
        @cast
        def tell(self):
            raise Rejected("no")

        @call
        def ask(self):
            raise Rejected("no")

    a, _ = await form(sim, "ab", actors={"w": Strict})
    trace = overview_of(a).trace
    first = await trace("b", "w", "", 0)
    with pytest.raises(Rejected):
        await a.call("w@b", "ask")
    await a.cast("w@b", "tell")
    await trio.sleep(1)
    batch = await trace("b", "w", first.run, first.last)
    assert [message.outcome for message in batch.messages] == ["rejected", "failed"]


@simulated
async def test_secrets_are_in_no_trace_and_no_snapshot(sim):
    a = await sim.start("a", actors={"shop": Shop, "misspelt": Misspelt})
    trace = overview_of(a).trace
    runs = {n: (await trace("a", n, "", 0)).run for n in ("vault", "misspelt")}
    await a.cast("misspelt", "note", "hunter2")
    await a.cast("vault", "note", "public")
    await a.cast("vault", "fial", "hunter2")
    await crash(a, "vault", "hunter2")
    await trio.sleep(1)
    shown = str(
        [await look(a), [await trace("a", n, run, 0) for n, run in runs.items()]]
    )
    assert "hunter2" not in shown
    assert all(word in shown for word in ("public", "ValueError", "ChildGaveUp: vault"))
