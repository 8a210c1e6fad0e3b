"""What the series of a node say, and that they stay few."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pytest
import trio

from clusterkit import Rejected, create_client
from clusterkit.errors import ConfigError, NoSuchHandler, RemoteFault
from clusterkit.metrics import Metrics, actor_meter, handler_meter, link_meter, series
from clusterkit.testing import simulated
from tests.entities.carts import Cart, cart, hosts
from tests.operation.metrics.actors import WORKER, Worker
from tests.operation.metrics.samples import HANDLED, labels, total
from tests.sim.rings import form
from tests.unit.nodes import alone, pair, virtual

once = simulated(seeds=[0])


@virtual
async def test_counts_are_exact_although_most_messages_are_not_timed():
    async with pair(middleware=[m := Metrics()], actors=WORKER) as (a, _):
        for _ in range(5000):
            await a.cast("worker@b", "note")
        for n in range(300):
            with suppress(Rejected):
                await a.call("worker@b", "echo", "no" if n % 10 == 9 else n)
        assert total(m, HANDLED, event="note", node="b") == 5000
        assert total(m, HANDLED, event="echo") == 300
        assert total(m, "handler_errors_total", outcome="rejected") == 30


@virtual
async def test_sampling_does_not_hide_rare_slow_messages():
    # One slow message at each place: some are missed, and others stand for several.
    async with alone(middleware=[m := Metrics()], actors=WORKER) as a:
        for place in range(60):
            for n in range(60):
                await a.cast("worker", "nap", int(n == place))
            await trio.sleep(2)
        assert total(m, "handler_duration_seconds_sum") == pytest.approx(60, rel=0.25)


@virtual
async def test_durations_fall_into_their_buckets():
    async with alone(middleware=[m := Metrics()], actors=WORKER) as a:
        await a.call("worker", "sleep", 0.2)
        with trio.move_on_after(2):
            await a.call("worker", "sleep", 4)
    bounds = ("0.1", "0.25", "5.0", "+Inf")
    counts = [total(m, "handler_duration_seconds_bucket", le=le) for le in bounds]
    assert counts == [0, 1, 2, 2]
    assert total(m, "handler_duration_seconds_sum") == pytest.approx(2.2)
    assert total(m, "handler_errors_total", outcome="cancelled") == 1


@virtual
async def test_mailboxes_restarts_and_drops_outlive_their_actor():
    async with pair(middleware=[m := Metrics()], actors=WORKER) as (a, b):
        b.pause("worker")
        await b.cast("worker", "note")
        assert total(m, "mailbox_messages") == 1
        assert total(m, "mailbox_fullest_ratio") == 1 / Worker.mailbox
        b.resume("worker")
        for _ in range(4):
            with pytest.raises(RemoteFault):
                await a.call("worker@b", "crash")
        await a.cast("worker@b", "note")
        await trio.sleep(1)
        names = ("actors", "actor_restarts_total", "actors_given_up_total")
        assert [total(m, name, **{"class": "Worker"}) for name in names] == [0, 3, 1]
        assert total(m, "messages_dropped_total", reason="no_actor") == 1
        assert total(m, "node_ready", node="b") == 0


@once
async def test_no_label_comes_from_a_key_an_event_or_a_name(sim):
    web, a = await hosts(sim, "a", middleware=[m := Metrics()])
    await a.kernel.connect((await sim.start("mine-stranger")).address)
    options = {"cookie": "simulated", "platform": sim.platform("app")}
    async with create_client("mine", nodes=[a.address], **options) as client:
        for n in range(5):
            await cart(web, f"mine{n}").call(Cart.get)
            ref = await a.start(None, Worker)
            with pytest.raises(NoSuchHandler):
                await client.call(ref.name, f"mine{n}")
        assert total(m, "entities", kind="cart") == 5
        assert total(m, HANDLED, event="_unknown") == 5
        assert total(m, "clients") == 1
        assert "mine" not in str(m.collect())
        assert "actor-" not in str(m.collect())
    with pytest.raises(ConfigError, match="not clients"):
        async with create_client("app", nodes=[a.address], middleware=[m], **options):
            pass


@once
async def test_classes_and_peers_beyond_the_limits_share_a_label(sim, monkeypatch):
    monkeypatch.setattr(handler_meter, "MAX_HANDLERS", 1)
    monkeypatch.setattr(actor_meter, "MAX_CLASSES", 2)
    monkeypatch.setattr(link_meter, "MAX_PEERS", 1)
    a, *_ = await form(sim, "abc", middleware=[m := Metrics()])
    for n in range(5):
        await (await a.start(None, type(f"W{n}", (Worker,), {}))).call(Worker.echo)
    await trio.sleep(3)
    assert labels(m, "class") == {"CommandServer", "W0", "_other"}
    assert total(m, HANDLED) == 5
    assert total(m, "links", node="a", peer="_other") == 1


@once
async def test_the_counters_of_a_peer_outlive_its_link(sim):
    a, _ = await form(sim, "ab", middleware=[m := Metrics()], actors=WORKER)
    for n in range(1, 4):
        a.kernel.drop(a.kernel.peers["b"], "test")
        await trio.sleep(7)
        await a.call("worker@b", "echo", bytes(50_000))
        assert total(m, "link_sent_bytes_total", peer="b") // 50_000 == n
    assert total(m, "links", state="up") == 2
    assert total(m, "members", node="a", state="alive") == 2
    assert total(m, "ring_share_ratio") == pytest.approx(1)


def test_the_reference_names_every_metric():
    page = (Path(__file__).parents[3] / "docs/how-to/metrics.md").read_text()
    names = series.COUNTERS | series.GAUGES | series.HISTOGRAMS
    assert [name for name in names if f"`{name}`" not in page] == []


@virtual
async def test_an_actor_that_was_given_up_before_the_meter_began_is_counted():
    async with alone(actors=WORKER) as a:
        for _ in range(4):
            with pytest.raises(RemoteFault):
                await a.call("worker", "crash")
        await trio.sleep(1)
        (m := Metrics()).attach(a)  # as `web.app` does
        names = ("actor_restarts_total", "actors_given_up_total")
        assert [total(m, name, **{"class": "Worker"}) for name in names] == [3, 1]
