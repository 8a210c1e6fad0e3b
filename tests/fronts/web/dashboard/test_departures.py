"""A member that shuts down is `ending` until it has ended, and then its losses are shown."""

import re

import pytest
import trio

from clusterkit import GenServer, cast
from clusterkit.cli.live.board import Board
from clusterkit.cli.live.page import cluster_page
from clusterkit.node.overview import overview
from clusterkit.node.overview.overview import overview_of
from clusterkit.testing import simulate
from clusterkit.web.dashboard.redaction import redacted
from clusterkit.web.dashboard.timeline import Timeline
from tests.fronts.web.dashboard.clusters import Replay
from tests.fronts.web.dashboard.pages import client_of
from tests.fronts.web.dashboard.sleepers import Basket


class Slow(GenServer):
    @cast
    async def work(self, seconds):
        await trio.sleep(seconds)

    @cast(concurrent=True)
    async def overlap(self, seconds):
        await trio.sleep(seconds)


async def ring(sim, entities=None, **options):
    options["actors"] = {"slow": Slow}
    nodes = [await sim.start(name, **options) for name in ("foo", "bar")]
    nodes.append(await sim.start("baz", entities=entities, **options))
    await nodes[0].gossip.minsert([node.address for node in nodes[1:]])
    await sim.converged()
    return nodes


async def load(node, event="work", seconds=2, actor="slow"):
    for _ in range(30):
        await node.cast(actor, event, seconds)


def row_of(snapshot, name="baz"):
    return next((row for row in snapshot.members if row.name == name), None)


def notices(snapshot):
    return [f"{d.name} {d.text}" for d in snapshot.departures if d.is_alarming]


async def follow(source, node):
    """Return the first snapshot after a node's `ending`, which must not come too early."""
    snapshot = await source.snapshot()
    while row_of(snapshot).status != "ending":
        snapshot = await source.snapshot(snapshot)
    while (row := row_of(snapshot)) and row.status == "ending":
        assert row.state == "alive"
        assert not notices(snapshot)
        snapshot = await source.snapshot(snapshot)
    assert row is None or node.phase == "ended"
    return snapshot


@pytest.mark.parametrize("on_exit", ["stay", "leave"])
@pytest.mark.parametrize(
    "work", [("work", 2), ("overlap", 60), ("work", 60, "basket/1")], ids=str
)
def test_the_notice_has_the_casts_that_the_node_has_counted(work, on_exit):
    entities = {"basket": Basket} if "basket/1" in work else None

    async def main(sim):
        foo, _, baz = await ring(sim, entities, on_exit=on_exit)
        await load(baz, *work)
        await overview_of(foo).act("drain", "baz", by="bob")
        await follow(overview_of(foo), baz)
        await trio.sleep(3)
        snapshot = await overview_of(foo).snapshot()
        lost = baz._runtime.drop_counts.dropped.total()
        assert lost > 20
        assert notices(snapshot) == [f"baz has stopped, and lost {lost} casts"]
        assert (notices(snapshot)[0], True) in cluster_page(snapshot).lead

    simulate(main)


def test_an_ending_node_still_reports_and_is_ending_for_every_viewer():
    async def main(sim):
        foo, _, baz = await ring(sim, on_exit="stay")
        await load(baz)
        baz.drain()
        await trio.sleep(5)
        assert foo.members.state("baz") == "left"
        for node in (foo, baz):
            snapshot = await overview_of(node).snapshot()
            assert row_of(snapshot).report.mailbox > 20
            assert row_of(redacted(snapshot)).status == "ending"
            assert "1 ending" in cluster_page(snapshot).title

    simulate(main)


def test_an_actor_that_is_asked_to_stop_keeps_its_row_while_it_works():
    async def main(sim):
        foo, _, baz = await ring(sim, {"basket": Basket}, on_exit="stay", store="db")
        overview = overview_of(foo)
        await load(baz)
        await overview.act("drain", "baz", by="bob")
        snapshot = await overview.snapshot()
        while all(a.state == "running" for a in row_of(snapshot).report.actors):
            snapshot = await overview.snapshot(snapshot)
        assert row_of(snapshot).report.mailbox > 20
        assert re.search(
            "slow +baz +Slow +stopping", Board(cluster_page(snapshot)).text(0)
        )
        page = await client_of(Replay(snapshot, foo.ring).app).get("/ui")
        assert re.search(r'data-key="slow@baz">\s*<th.*>stopping<', page.text)

    simulate(main)


def test_casts_that_go_back_are_no_loss_and_earlier_drops_do_not_count():
    async def main(sim):
        foo, _, baz = await ring(sim, on_exit="stay")
        baz._runtime.drop_counts.drop("mailbox_full", n=5)
        for _ in range(30):
            await foo.cast("slow@baz", "work", 1)
        baz.drain()
        snapshot = await follow(overview_of(foo), baz)
        assert row_of(snapshot).why == ("has stopped, and lost no casts",)
        assert not notices(snapshot)

    simulate(main)


def test_the_notice_counts_the_casts_for_a_peer_that_is_away():
    async def main(sim):
        foo, _, baz = await ring(sim, on_exit="stay")
        await sim.crash("bar")
        await trio.sleep(0.1)
        await baz.cast("slow@bar", "work", 1)
        await sim.stop("baz")
        snapshot = await overview_of(foo).snapshot()
        assert notices(snapshot)[0].endswith("1 for unreachable nodes may be lost")

    simulate(main)


@pytest.mark.parametrize("fault", ["kill", "partition"])
def test_a_node_that_vanishes_while_it_is_ending_is_not_called_stopped(fault):
    async def main(sim):
        foo, _, baz = await ring(sim, on_exit="stay")
        await load(baz)
        baz.drain()
        await trio.sleep(2)
        if fault == "kill":
            await sim.crash("baz")
        else:
            sim.partition({"baz"})
        await trio.sleep(30)
        snapshot = await overview_of(foo).snapshot()
        assert row_of(snapshot).state == "unknown"
        assert "it may still run" in notices(snapshot)[0]

    simulate(main)


def test_a_node_without_a_link_learns_from_the_others():
    async def main(sim):
        foo, _, baz = await ring(sim, on_exit="stay")
        await load(baz)
        sim.partition({"foo", "bar"}, {"bar", "baz"})
        await trio.sleep(0.5)
        baz.drain()
        await trio.sleep(5)
        snapshot = await follow(overview_of(foo), baz)
        assert not foo._runtime.departures.recent()
        assert "has stopped, and lost 2" in notices(snapshot)[0]

    simulate(main)


def test_a_page_between_two_gatherings_does_not_call_it_stopped(monkeypatch):
    monkeypatch.setattr(overview, "SECONDS_PER_MEMBER", 10)

    async def main(sim):
        foo, _, baz = await ring(sim, on_exit="stay")
        timeline = Timeline(foo)
        await timeline.snapshot(await timeline.snapshot())
        await load(baz)
        baz.drain()
        assert notices(await follow(timeline, baz))

    simulate(main)


def test_the_notice_outlasts_a_restart_but_not_the_hour(monkeypatch):
    monkeypatch.setattr("clusterkit.runtime.shutdown.departures.KEPT_FOR", 30)

    async def main(sim):
        foo, _, baz = await ring(sim, on_exit="stay", disk=True)
        await load(baz)
        await sim.stop("baz")
        await sim.restart("baz")
        await trio.sleep(10)
        snapshot = await overview_of(foo).snapshot()
        assert (row_of(snapshot).state, row_of(snapshot).status) == ("alive", "")
        assert notices(snapshot)
        await trio.sleep(30)
        assert not notices(await overview_of(foo).snapshot())

    simulate(main)


def test_a_shutdown_that_outlasts_the_hour_is_still_ending(monkeypatch):
    monkeypatch.setattr("clusterkit.runtime.shutdown.departures.KEPT_FOR", 5)

    async def main(sim):
        foo, _, baz = await ring(sim, on_exit="stay")
        await load(baz)
        baz.drain()
        assert notices(await follow(overview_of(foo), baz))

    simulate(main)


@pytest.mark.parametrize("account", [(1,), (-1, 0), ("1", [])], ids=str)
def test_an_invalid_account_is_ignored(account):
    text = "was cut off or killed while it was ending; it may still run"

    async def main(sim):
        foo, _, baz = await ring(sim, on_exit="stay")
        baz._runtime.shutdown._account = lambda *_: account
        await sim.stop("baz")
        await trio.sleep(3)
        assert row_of(await overview_of(foo).snapshot()).why == (text,)

    simulate(main)
