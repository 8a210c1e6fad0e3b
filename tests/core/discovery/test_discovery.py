"""Nodes on one LAN find each other by beacons, even if datagrams are lost."""

from __future__ import annotations

import logging
from math import inf

import pytest
import trio

from clusterkit.cluster.joining.auto_join import MAX_DIALS
from clusterkit.discovery import Beacons
from clusterkit.events import AddressCheckFailed, Discovered, MemberDown
from clusterkit.names import Address, NodeInfo
from clusterkit.net.transport import StreamBroken
from clusterkit.testing.host import MemoryTransport
from clusterkit.testing.sim import simulate
from tests.sim.rings import Listed, at, listening, members, until

GOAL = 2.5
"""Seconds within which two nodes are in one ring, in 99 of 100 runs."""


async def together(sim, *names, **options):
    """Start nodes that find each other; return them and how many seconds it took."""
    began = sim.now
    nodes = [await sim.start(name, discover=True, **options) for name in names]
    started = sim.now
    whole = "".join(sorted(names))
    await until(lambda: all(members(node) == whole for node in nodes))
    return nodes, sim.now - started if len(names) == 2 else sim.now - began


def test_two_nodes_find_each_other_within_the_goal(sim_seed):
    async def main(sim):
        _, seconds = await together(sim, "a", "b")
        assert seconds < GOAL

    simulate(main, seed=sim_seed)


def test_two_nodes_find_each_other_if_datagrams_are_lost(sim_seed):
    took = []

    async def main(sim):
        sim.network.everywhere(delay=0.0002, spread=0.0003, loss=0.1)
        _, seconds = await together(sim, "a", "b")
        took.append(seconds)

    for seed in range(sim_seed * 100, sim_seed * 100 + 20):
        simulate(main, seed=seed)
    # TCP retransmits after 0.2 s, 0.6 s and so on, so one run of twenty may be late.
    assert sorted(took)[-2] < GOAL, took


def test_many_nodes_that_start_together_form_one_ring(sim_seed):
    names = "abcdefghijklmnop"

    async def main(sim):
        nodes, seconds = await together(sim, *names)
        assert seconds < 5
        assert all(node.discovery.refused["flood"] == 0 for node in nodes)

    simulate(main, seed=sim_seed)


def test_a_removed_node_stays_out_until_it_is_met_or_restarted(sim_seed):
    async def main(sim):
        (a, b), _ = await together(sim, "a", "b")
        await a.gossip.remove("b")
        await trio.sleep(60)
        assert (members(a), members(b)) == ("a", "b")
        await sim.restart("b")
        await until(lambda: members(a) == "ab")

    simulate(main, seed=sim_seed)


def test_a_node_that_has_left_is_not_found_until_it_joins_again(sim_seed):
    async def main(sim):
        (a, b), _ = await together(sim, "a", "b")
        await b.gossip.leave()
        await trio.sleep(60)
        assert members(a) == "a"
        await b.gossip.join("ring")
        await until(lambda: members(a) == members(b) == "ab")

    simulate(main, seed=sim_seed)


def test_other_rings_and_other_cookies_are_not_met(sim_seed):
    async def main(sim):
        a = await sim.start("a", discover=True)
        b = await sim.start("b", discover=True, ring="other")
        c = await sim.start("c", discover=True, cookie="another")
        await trio.sleep(20)
        assert [members(node) for node in (a, b, c)] == ["a", "b", "c"]
        assert a.discovery.refused["ring"]
        assert a.discovery.refused["forged"]
        assert not a.discovery.refused["source_failed"]
        assert not a.discovery.found()

    simulate(main, seed=sim_seed)


def test_a_source_can_log_any_fields(sim_seed, caplog):
    class Talking(Listed):
        async def run(self, found, node):
            node.say("odd", source="mine", level=3, logger=4, error="x" * 100_000)
            await trio.sleep_forever()

    async def main(sim):
        a = await sim.start("a", discover=Talking())
        await trio.sleep(1)
        assert not a.discovery.refused

    with caplog.at_level(logging.WARNING):
        simulate(main, seed=sim_seed)
    assert "odd source=mine level=3 logger=4 error=xxx" in caplog.text
    assert len(caplog.text) < 10_000


def test_a_node_of_the_same_name_is_logged_and_not_met(sim_seed, caplog):
    async def main(sim):
        a = await sim.start("a", discover=True)
        await sim.start("a", host="other", discover=True)
        await trio.sleep(20)
        assert a.discovery.refused["name_taken"]

    with caplog.at_level(logging.WARNING):
        simulate(main, seed=sim_seed)
    logged = [r for r in caplog.records if r.getMessage().startswith("name_taken")]
    assert len(logged) == 2  # one line a minute from each node


def test_clocks_that_are_hours_apart_are_logged_with_the_difference(sim_seed, caplog):
    async def main(sim):
        wall = sim.wall
        a = await sim.start("a", discover=True)
        sim.wall = lambda: wall() + 7200
        await sim.start("b", discover=True)
        await trio.sleep(30)
        assert members(a) == "a"
        assert a.discovery.refused["clock"] > 20

    with caplog.at_level(logging.WARNING):
        simulate(main, seed=sim_seed)
    logged = [
        r.getMessage() for r in caplog.records if "beacon_clock" in r.getMessage()
    ]
    assert len(logged) == 2
    assert "+7200 s" in logged[0] + logged[1]
    assert "NTP" in logged[0]


def test_nodes_find_each_other_after_a_partition(sim_seed):
    async def main(sim):
        sim.partition({"a"}, {"b"})
        a = await sim.start("a", discover=True)
        b = await sim.start("b", discover=True)
        await trio.sleep(30)
        assert not a.discovery.found()
        sim.heal()
        await until(lambda: members(a) == members(b) == "ab", GOAL)

    simulate(main, seed=sim_seed)


def test_a_node_meets_an_unnamed_address_but_not_its_own(sim_seed):
    async def main(sim):
        await sim.start("a")
        source = Listed(Address("a", 7022), Address("b", 7022))
        b = await sim.start("b", discover=source)
        async with listening(b, Discovered) as received:
            await until(lambda: members(b) == "ab")
            await trio.sleep(5)
        assert received in ([], [Discovered("a:7022", "listed")])
        assert [(f.address, f.state) for f in b.discovery.found()] == [
            ("a@a:7022", "member")
        ]

    simulate(main, seed=sim_seed)


def test_dead_hosts_are_dialled_a_few_at_a_time(sim_seed):
    class Once(Listed):
        async def run(self, found, node):
            for address in self.addresses:
                found(address)
            await trio.sleep_forever()

    async def main(sim):
        most = 0
        sim.network.host("dark")
        sim.crash_host("dark", silent=True)
        dead = [NodeInfo(f"n{i}", "dark", 1 + i) for i in range(10_100)]
        await sim.start("a")
        b = await sim.start(
            "b", discover=[Once(*dead), Listed(NodeInfo.parse(at("a")))]
        )
        for _ in range(100):
            await trio.sleep(0.05)
            most = max(most, b.discovery._dials)
        assert most == MAX_DIALS
        assert len(b.discovery.found()) <= 10_000
        assert b.discovery.refused["full"] >= 101

    simulate(main, seed=sim_seed)


def test_a_source_that_fails_is_logged_and_restarted(sim_seed, caplog):
    class Broken(Listed):
        async def run(self, found, node):
            raise RuntimeError("no source at all")

    async def main(sim):
        a = await sim.start("a", discover=[Broken(), Beacons()])
        await sim.start("b", discover=True)
        await until(lambda: members(a) == "ab")
        await trio.sleep(25)
        assert a.discovery.refused["source_failed"] == 3
        assert a.discovery.sources() == ("listed", "beacons")

    with caplog.at_level(logging.ERROR):
        simulate(main, seed=sim_seed)
    assert "source_failed source=listed" in caplog.text


@pytest.mark.parametrize(
    "address",
    ["b@b:7022", "b:7022", ("b", 7022), {"id": "b", "host": "b", "port": 7022}],
    ids=lambda address: type(address).__name__,
)
def test_a_source_may_give_an_address_in_any_form(address):
    async def main(sim):
        await sim.start("b")
        a = await sim.start("a", discover=Listed(address))
        await until(lambda: members(a) == "ab")

    simulate(main)


@pytest.mark.parametrize(
    "address", ["nonsense", None, 5, ("b",), NodeInfo("b", "b", 0)]
)
def test_a_source_that_gives_no_address_fails_alone(address, caplog):
    async def main(sim):
        await sim.start("b")
        a = await sim.start("a", discover=[Listed(address), Listed(at("b"))])
        await until(lambda: members(a) == "ab")
        assert a.discovery.refused["source_failed"] == 1

    with caplog.at_level(logging.ERROR):
        simulate(main)
    assert "ConfigError" in caplog.text


def test_a_source_may_be_a_plain_function():
    class Known:
        def run(self, found, node):
            found(at("b"))

    async def main(sim):
        await sim.start("b")
        a = await sim.start("a", discover=Known())
        await until(lambda: members(a) == "ab")
        assert not a.discovery.refused["source_failed"]

    simulate(main)


def test_a_wrong_advertised_address_is_reported(sim_seed, caplog):
    async def main(sim):
        await sim.start("other")
        events = await sim.start("a", discover=True, advertise="other:7022")
        async with listening(events, AddressCheckFailed) as received:
            await trio.sleep(10)
        assert received == [AddressCheckFailed("other:7022", "other answers there")]

    with caplog.at_level(logging.WARNING):
        simulate(main, seed=sim_seed)
    assert "address_check_failed" in caplog.text


def test_a_host_name_that_is_known_only_later_is_not_reported(sim_seed, monkeypatch):
    """CoreDNS answers for 30 s that a new pod's name does not exist."""
    connect = MemoryTransport.connect

    async def look_up(self, address):
        if address.host == "a" and trio.current_time() < known:
            raise StreamBroken("cannot resolve a: Name or service not known")

    async def connect_by_name(self, address):
        await look_up(self, address)
        return await connect(self, address)

    monkeypatch.setattr(MemoryTransport, "look_up", look_up, raising=False)
    monkeypatch.setattr(MemoryTransport, "connect", connect_by_name)

    async def main(sim):
        nonlocal known
        known = trio.current_time() + 32
        a = await sim.start("a", discover=True)
        async with listening(a, AddressCheckFailed) as received:
            await trio.sleep(100)
        assert received == []

    known = inf
    simulate(main, seed=sim_seed)


def test_lost_datagrams_remove_no_member(sim_seed):
    async def main(sim):
        sim.network.everywhere(delay=0.0002, spread=0.0003, loss=0.1)
        (a, b, c), _ = await together(sim, "a", "b", "c")
        async with listening(a, MemberDown) as received:
            await trio.sleep(120)
        assert received == []
        assert members(a) == members(b) == members(c) == "abc"

    simulate(main, seed=sim_seed)
