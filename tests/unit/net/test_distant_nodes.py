"""Distant nodes: dials take as long as the distance requires, and no longer."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

from clusterkit.errors import NodeDown
from clusterkit.names import Address
from clusterkit.net.dial_timeout import MAX_ADDRESSES, PATIENCE, DialTimes
from clusterkit.net.node_identity import identify_node
from tests.unit.nodes import cut_off, link_of, pair, virtual
from tests.waiting import until

B = Address("b", 7022)


@asynccontextmanager
async def apart(delay, **options):
    """Nodes `a` and `b`, which have not met, and `delay` seconds between them."""
    async with pair(connected=False, **options) as (a, b):
        a.network.everywhere(delay=delay)
        yield a, b


@pytest.mark.parametrize("delay", [0.05, 0.1, 0.2, 0.35, 0.6])
@virtual
async def test_distant_nodes_meet_and_stay_connected(delay):
    async with apart(delay) as (a, b):
        while not a.gossip.is_member("b"):
            try:
                await a.meet(b.address)
            except NodeDown:
                assert delay > 0.5  # the second time the distance is known
        await trio.sleep(15)
        assert link_of(a).reconnects == 0
        a.network.cut("a", "b")
        await trio.sleep(0.001)
        await until(lambda: a.kernel.is_connected("b"), seconds=10 * delay + 0.6)
        assert await a.ping("b") == "pong"


@pytest.mark.parametrize("delay", [0.05, 0.1, 0.2, 0.35])
@virtual
async def test_a_program_connects_to_a_distant_node_at_once(delay):
    async with apart(delay) as (a, b):
        await a.kernel.connect(b.address)


@virtual
async def test_a_program_connects_to_a_very_distant_node_if_it_waits_longer():
    async with apart(0.6, config={"down_after": 5.0}) as (a, b):
        await a.kernel.connect(b.address)


@pytest.mark.parametrize("delay", [0.05, 0.1, 0.2, 0.35, 0.6])
@virtual
async def test_a_distant_node_without_a_known_name_is_identified(delay):
    async with apart(delay) as (a, b):
        for _ in range(3):
            try:
                who = await identify_node(a.kernel, b.info.address)
            except NodeDown as error:
                assert "no answer within" in str(error)  # noqa: PT017
            else:
                break
        assert who.name == "b"


@virtual
async def test_the_error_says_how_long_was_waited():
    async with pair(connected=False) as (a, b):
        a.network.partition({"a"}, {"b"})
        with pytest.raises(NodeDown, match="no answer within 1 s"):
            await a.kernel.connect(b.address)


@virtual
async def test_a_node_that_came_nearer_is_given_up_sooner():
    async with apart(0.35) as (a, b):
        await a.kernel.connect(b.address)
        times = a.kernel.dial_times
        assert times.to_connect(B) == 2.0
        a.network.everywhere(delay=0.0)
        a.network.cut("a", "b")
        await trio.sleep(1)
        assert a.kernel.is_connected("b")
        assert times.to_connect(B) == 0.5


@virtual
async def test_a_node_to_which_the_way_became_longer_is_found_again():
    async with pair() as (a, _):
        await cut_off(a)
        a.network.everywhere(delay=0.4)
        a.network.heal()
        await until(lambda: a.kernel.is_connected("b"), seconds=60)


def test_an_address_that_never_answered_gets_more_time_in_turn():
    times = DialTimes(0.5)
    limits = []
    for _ in range(4):
        limits.append(times.to_connect(B))
        times.note_silence(B)
    assert limits == [0.5, 1.0, 2.0, 0.5]


def test_an_address_that_has_answered_gets_four_times_as_long():
    times = DialTimes(0.5)
    for took, limit in ((0.01, 0.5), (0.2, 0.8), (1.2, 2.0)):
        times.note_answer(B, took)
        assert times.to_connect(B) == pytest.approx(limit)
    times.note_answer(B, 0.01)
    for _ in range(PATIENCE):
        assert times.to_connect(B) == 0.5
        times.note_silence(B)
    assert times.to_connect(B) > 0.5


def test_only_the_latest_addresses_are_remembered():
    times = DialTimes(0.5)
    times.note_answer(B, 0.2)
    times.note_silence(B)
    for port in range(1, MAX_ADDRESSES + 1):
        times.note_answer(Address("c", port), 0.2)
        times.note_silence(Address("c", port))
    assert times.to_connect(B) == 0.5
    assert times.to_connect(Address("c", 1)) == pytest.approx(0.8)
