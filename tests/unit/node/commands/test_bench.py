"""A bench in virtual time, over a simulated network with known delays."""

from __future__ import annotations

from contextlib import asynccontextmanager
from math import nan
from random import Random

import pytest
import trio

from clusterkit.cli.client import Destination, open_client
from clusterkit.cluster.reserved_names import BENCH
from clusterkit.errors import ConfigError, NodeDown, Rejected
from clusterkit.names import Address
from clusterkit.node.commands.bench import LAST, PARTS, checked_seconds, other_member
from clusterkit.node.commands.bench_target import GRACE, MAX_SECONDS
from tests.unit.nodes import on_network, pair, virtual

DELAY = 0.01


@asynccontextmanager
async def tool(network, host, *, at="a"):
    """Connect a tool to the node on host `at`."""
    to = Destination(
        address=Address(at, 7022),
        cookies=(b"test",),
        transport=network.host(host),
        rng=Random(host),
    )
    async with open_client(to) as client:
        yield client


@asynccontextmanager
async def bench(*, max_message=None, **config):
    """Run two nodes with a known delay, and connect a tool to the first."""
    if max_message is not None:
        config["max_message"] = max_message
    async with pair(config=config) as (a, b):
        a.network.delay("a", "b", DELAY)
        async with tool(a.network, "tool") as client:
            yield a, b, client


async def measure(client, part, seconds=4.0, id="b"):
    return await client.call("bench", {"id": id, "seconds": seconds, "part": part}, 60)


async def refused(client, **values):
    with pytest.raises(Rejected) as caught:
        await client.call("bench", {"id": "b", "seconds": 4.0, **values}, 60.0)
    return caught.value.code, caught.value.args[0]


@virtual
async def test_a_round_trip_takes_twice_the_delay():
    async with bench() as (_, _, client):
        result = await measure(client, "round_trip")
        assert (result["from"], result["to"]) == ("a", "b")
        assert (result["in_flight"], result["payload_bytes"]) == (1, 64)
        assert result["latency"]["mean"] == pytest.approx(2 * DELAY, rel=0.05)
        assert result["latency"]["least"] == pytest.approx(2 * DELAY, rel=0.05)
        assert result["latency"]["p99"] == pytest.approx(2 * DELAY, rel=0.1)
        assert result["seconds"] == pytest.approx(1.0, abs=3 * DELAY)
        assert result["count"] == pytest.approx(1.0 / (2 * DELAY), rel=0.1)
        assert sum(n for _, n in result["histogram"]) == result["count"]


@virtual
async def test_calls_are_made_64_at_a_time():
    async with bench() as (_, _, client):
        result = await measure(client, "calls")
        assert result["in_flight"] == 64
        assert result["per_second"] == pytest.approx(64 / (2 * DELAY), rel=0.1)


@virtual
async def test_bytes_per_second_count_the_payload_of_large_calls():
    async with bench() as (_, _, client):
        result = await measure(client, "bytes")
        assert result["payload_bytes"] == 256 * 1024
        assert result["bytes_per_second"] == pytest.approx(
            result["count"] * 256 * 1024 / result["seconds"], rel=0.01
        )


@virtual
async def test_the_payload_of_large_calls_fits_the_peers_max_message():
    async with bench(max_message=8192) as (_, _, client):
        result = await measure(client, "bytes")
        assert result["payload_bytes"] == 4096


@virtual
async def test_casts_are_counted_by_the_target(monkeypatch):
    monkeypatch.setattr("clusterkit.node.commands.bench.MAX_MESSAGES", 5_000)
    async with bench() as (_, b, client):
        result = await measure(client, "casts")
        assert (result["count"], result["lost"], result["payload_bytes"]) == (
            5_000,
            0,
            64,
        )
        assert result["per_second"] == pytest.approx(
            5_000 / result["seconds"], rel=0.01
        )
        assert b.statistics().dropped == {}


@virtual
async def test_a_part_ends_after_its_most_messages(monkeypatch):
    monkeypatch.setattr("clusterkit.node.commands.bench.MAX_MESSAGES", 200)
    async with pair() as (a, _), tool(a.network, "tool") as client:
        for part in PARTS:
            result = await measure(client, part)
            assert 200 <= result["count"] <= 264


@virtual
async def test_a_disconnected_tool_stops_its_bench():
    async with bench() as (a, b, _):
        async with tool(a.network, "other") as other:
            with trio.move_on_after(0.3):
                await measure(other, "calls", seconds=60.0)
        await trio.sleep(0.1)
        assert a.statistics().pending_calls == 0
        before = b._runtime.local(BENCH).handled
        await trio.sleep(5)
        assert b._runtime.local(BENCH).handled == before


@virtual
async def test_a_cancelled_call_stops_its_bench_and_the_tool_can_start_another():
    async with bench() as (a, _, client):
        with trio.move_on_after(0.3):
            await measure(client, "round_trip", seconds=60.0)
        await trio.sleep(0.1)
        assert a.statistics().pending_calls == 0
        assert (await measure(client, "round_trip"))["count"] > 0


@virtual
async def test_a_node_runs_a_bench_for_one_tool_at_a_time():
    async with bench() as (a, _, client), tool(a.network, "other") as other:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(measure, client, "round_trip")
            await trio.sleep(0.3)
            code, text = await refused(other, part="calls")
            assert code == "bench_busy"
            assert text == "this node already runs a bench for another tool"
        assert (await refused(other, part="calls"))[0] == "bench_busy"  # reserved
        await trio.sleep(GRACE)
        assert (await measure(other, "calls", 1.0))["count"] > 0


@virtual
async def test_two_nodes_cannot_measure_a_third_one_at_once():
    async with bench() as (a, b, client):
        async with on_network(a.network, "c") as c:
            c.kernel.set_address(b.info)
            a.network.delay("b", "c", DELAY)
            async with tool(a.network, "other", at="c") as other:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(measure, client, "round_trip")
                    await trio.sleep(0.3)
                    code, text = await refused(other, part="calls")
                    assert (code, text) == ("bench_busy", "a already measures b")
                await trio.sleep(GRACE)
                assert (await measure(other, "calls", 1.0))["count"] > 0


@virtual
async def test_a_node_that_runs_a_bench_is_no_target():
    async with bench() as (a, b, client), tool(a.network, "other", at="b") as other:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(measure, client, "round_trip")
            await trio.sleep(0.3)
            code, text = await refused(other, id="a", part="calls")
            assert (code, text) == ("bench_busy", "a already measures b")
            c = await nursery.start(third, a, b)
            code, text = await refused(c, id="a", part="calls")
            assert (code, text) == ("bench_busy", "a already measures another node")
        await trio.sleep(GRACE)
        assert (await measure(other, "calls", 1.0, id="a"))["count"] > 0


@virtual
async def test_a_refused_bench_reserves_no_node():
    async with bench() as (a, _, client), tool(a.network, "other", at="b") as other:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(measure, client, "round_trip")
            await trio.sleep(0.3)
            for _ in range(3):
                assert (await refused(other, id="a", part="calls"))[0] == "bench_busy"
        await trio.sleep(GRACE)
        async with tool(a.network, "more", at="b") as more:
            assert (await measure(more, "calls", 1.0, id="a"))["count"] > 0


async def third(a, b, *, task_status):
    """Run a third node that knows both others, with a tool, for half a second."""
    async with on_network(a.network, "c") as c:
        for node in (a, b):
            c.kernel.set_address(node.info)
        async with tool(a.network, "more", at="c") as client:
            task_status.started(client)
            await trio.sleep(0.5)


@virtual
async def test_both_nodes_are_free_at_once_after_the_last_part(monkeypatch):
    monkeypatch.setattr("clusterkit.node.commands.bench.MAX_MESSAGES", 100)
    async with bench() as (a, _, client), tool(a.network, "other") as other:
        for part in PARTS:
            await measure(client, part)
        assert (await measure(other, "round_trip"))["count"] > 0


@virtual
async def test_both_nodes_stay_reserved_between_the_parts(monkeypatch):
    monkeypatch.setattr("clusterkit.node.commands.bench.MAX_MESSAGES", 100)
    async with bench() as (a, b, client), tool(a.network, "other") as other:
        for part in PARTS:
            await measure(client, part)
            if part != LAST:
                await trio.sleep(GRACE / 2)
                assert (await refused(other, part="calls"))[0] == "bench_busy"
                with pytest.raises(Rejected):
                    await b._runtime.call("b", BENCH, "begin", (1.0,), {}, None)


def test_last_names_the_last_part():
    assert list(PARTS)[-1] == LAST


@virtual
async def test_a_node_without_a_bench_target_is_named_in_the_error():
    async with bench() as (_, b, client):
        b._runtime.registry.release(b._runtime.local(BENCH))
        code, text = await refused(client, part="calls")
        assert code == "not_benched"
        assert text == (
            "the version of clusterkit on b does not support bench; update it"
        )


@virtual
async def test_a_lost_node_fails_the_bench():
    async with bench() as (a, _, client):
        async with trio.open_nursery() as nursery:

            async def cut():
                await trio.sleep(0.3)
                a.network.partition({"a"}, {"b", "tool"})
                a.network.partition({"b"}, {"a", "tool"})
                a.network.cut("a", "b")

            nursery.start_soon(cut)
            code, _ = await refused(client, part="calls", seconds=40.0)
            assert code == NodeDown.code
        assert a.statistics().pending_calls == 0
        a.network.heal()


INVALID = [
    {"part": "nothing"},
    {"part": 5},
    {"part": ["calls"]},
    {"part": "calls", "seconds": 0.5},
    {"part": "calls", "seconds": 61.0},
    {"part": "calls", "seconds": "4"},
    {"part": "calls", "seconds": nan},
    {"part": "calls", "id": "a"},
    {"part": "calls", "id": 5},
]


@virtual
async def test_invalid_values_are_refused_before_the_bench_begins():
    async with bench() as (_, b, client):
        for values in INVALID:
            assert (await refused(client, **values))[0] in {"config", "badarg"}, values
            assert b._runtime.local(BENCH).handled == 0, values


@virtual
async def test_invalid_values_do_not_crash_the_target():
    async with bench() as (a, b, _):
        for seconds in (0, -1, nan, MAX_SECONDS + 1, "1", None):
            with pytest.raises(Rejected):
                await a._runtime.call("b", BENCH, "begin", (seconds,), {}, None)
            assert await a._runtime.call("b", BENCH, "size", (seconds,), {}, None) == 0
            assert b._runtime.local(BENCH).statistics().restarts == 0


@virtual
async def test_the_target_is_an_actor_of_the_node_itself():
    async with bench() as (a, _, _):
        with pytest.raises(ConfigError):
            a.pause(BENCH)
        with pytest.raises(ConfigError):
            await a.stop(BENCH)
        assert BENCH not in [actor.name for actor in a.statistics().actors]


def test_the_duration_has_bounds():
    assert checked_seconds(1) == 1
    assert checked_seconds(60.0) == 60.0
    with pytest.raises(ConfigError, match=r"from 1 to 60 s, not 0\.9"):
        checked_seconds(0.9)


@pytest.mark.parametrize(
    ("id", "members", "found"),
    [
        ("b", ["a", "b", "c"], "b"),
        ("z", ["a", "b"], "z"),
        (None, ["a", "b"], "b"),
        (None, ["b"], "b"),
    ],
)
def test_the_only_other_member_is_the_default_target(id, members, found):
    assert other_member(id, "a", members) == found


@pytest.mark.parametrize(
    ("id", "members", "text"),
    [
        ("a", ["a", "b"], "a is the connected node; name another one"),
        (None, ["a"], "a is alone in its ring; name a node, or meet one"),
        (None, ["a", "b", "c"], "name the node to measure, one of: b, c"),
        (None, [f"{i:02}" for i in range(20)], "one of: 00, .*, 09, …$"),
    ],
)
def test_the_target_must_be_named_if_it_is_ambiguous(id, members, text):
    with pytest.raises(ConfigError, match=text):
        other_member(id, "a", members)
