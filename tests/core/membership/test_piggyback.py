"""Idle members compare their data on Pings and Pongs, and send no other messages."""

from __future__ import annotations

import pytest
import trio

from clusterkit.cluster.gossip import neighbourhood
from clusterkit.cluster.gossip.anti_entropy import AntiEntropy
from clusterkit.cluster.gossip.neighbourhood import choose_neighbours
from clusterkit.cluster.gossip.rumours import Rumours
from clusterkit.cluster.membership.failure_detector import FailureDetector
from clusterkit.config import Config
from clusterkit.core.swim import DEAD
from clusterkit.events import LinkDown, MemberSuspect
from clusterkit.testing.sim import simulate
from clusterkit.wire.session import Session
from tests.sim.rings import Collector, form_at_once, links, listening, until

NAMES = "abcdefghij"
LARGE = Config(full_mesh=5, idle_close=3.0)


@pytest.fixture(autouse=True)
def no_random_partners(monkeypatch):
    monkeypatch.setattr(neighbourhood, "RANDOM_PARTNER_SHARE", 0)


@pytest.fixture
def rounds(monkeypatch):
    """Collect who runs a round of anti-entropy with whom."""
    run_round, started = AntiEntropy._run_round, []

    async def noted(self, peer):
        started.append((self._runtime.name, peer))
        await run_round(self, peer)

    monkeypatch.setattr(AntiEntropy, "_run_round", noted)
    return started


async def idle(sim, config, names=NAMES, **options):
    nodes = await form_at_once(sim, names, config=config, **options)
    await trio.sleep(12)
    return nodes


def sent(nodes):
    return sum(link.sent_messages for node in nodes for link in node.kernel.links())


@pytest.mark.parametrize("config", [Config(), LARGE], ids=["mesh", "large"])
def test_an_idle_ring_sends_no_messages_and_keeps_its_links(config, sim_seed):
    async def main(sim):
        nodes = await idle(sim, config)
        before = sent(nodes), [node.kernel.links() for node in nodes]
        await trio.sleep(20)
        assert sent(nodes) == before[0]
        for node, earlier in zip(nodes, before[1], strict=True):
            now = [(link.state, link.reconnects) for link in node.kernel.links()]
            assert now == [(link.state, link.reconnects) for link in earlier]

    simulate(main, seed=sim_seed)


def test_both_ends_of_each_chosen_link_monitor_each_other(sim_seed):
    async def main(sim):
        nodes = await idle(sim, LARGE)
        chosen = {n: choose_neighbours(n, set(NAMES) - {n}) for n in NAMES}
        for _ in range(10):
            await trio.sleep(2)
            for node in nodes:
                choosers = [name for name in NAMES if node.name in chosen[name]]
                monitored = {m.id for m in node.members.all() if m.phi is not None}
                assert monitored == {*chosen[node.name], *choosers}

    simulate(main, seed=sim_seed)


def test_a_link_that_neither_end_has_chosen_opens_for_a_call_and_closes(sim_seed):
    async def main(sim):
        nodes = await idle(sim, LARGE, actors={"list": Collector})
        node, far = next(
            (node, name)
            for node in nodes
            for name in NAMES
            if not node.kernel.is_connected(name)
        )
        async with listening(node, LinkDown) as events:
            assert await node.call(f"list@{far}", "all") == []
            await until(lambda: events)
            assert far not in links(node)
            await node.ping(far)
            await until(lambda: len(events) == 2)
        assert events == [LinkDown(far, "bye")] * 2

    simulate(main, seed=sim_seed)


async def set_key(node):
    node.state.set("key", 1)
    return lambda other: other.state.value(node.name, "key") == 1


async def set_weight(node):
    await node.gossip.update(node.address, 7)
    return lambda other: other.ring.weight(node.name) == 7


async def refute(node):
    liveness = node.members._liveness
    liveness.merge({node.name: liveness.own._replace(state=DEAD)}, trio.current_time())
    return lambda other: other.members._liveness.claim(node.name) == liveness.own


@pytest.mark.parametrize("change", [set_key, set_weight, refute])
def test_every_node_of_a_mesh_repairs_a_lost_rumour_within_two_rounds(
    change, sim_seed, monkeypatch
):
    async def main(sim):
        writer, *others = await idle(sim, Config(gossip_fanout=1))
        monkeypatch.setattr(Rumours, "add", lambda *_: None)
        has_it = await change(writer)
        await until(lambda: all(map(has_it, others)), 2.3)

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("full_mesh", [32, 5])
def test_nodes_that_send_no_fields_are_polled(full_mesh, sim_seed, monkeypatch, rounds):
    old = NAMES[::2]
    carry = Session.carry

    def unless_old(session, piggyback, peer):
        if piggyback._neighbourhood._name not in old:
            carry(session, piggyback, peer)

    async def main(sim):
        nodes = await idle(sim, Config(full_mesh=full_mesh))
        rounds.clear()
        async with listening(nodes[1], MemberSuspect) as suspicions:
            await trio.sleep(25)
        assert suspicions == []
        assert {peer in old for name, peer in rounds if name not in old} == {True}
        monkeypatch.setattr(Rumours, "add", lambda *_: None)
        for writer in nodes[:2]:
            has_it = await set_key(writer)
            await until(lambda: all(map(has_it, nodes)), 20)  # noqa: B023

    monkeypatch.setattr(Session, "carry", unless_old)
    simulate(main, seed=sim_seed)


def test_rounds_go_on_over_links_that_are_never_idle(sim_seed, rounds):
    async def main(sim):
        a, *_ = await idle(sim, Config(), "abc")
        rounds.clear()
        for _ in range(200):
            await a.ping("b")
            await a.ping("c")
            await trio.sleep(0.1)
        assert sum(name == "a" for name, _ in rounds) >= 7  # of 20

    simulate(main, seed=sim_seed)


def test_a_short_gossip_interval_still_gives_more_rounds(sim_seed, rounds):
    async def main(sim):
        await idle(sim, Config(gossip_interval=0.1), "abc")
        rounds.clear()
        await trio.sleep(10)
        assert len(rounds) > 200  # of 300

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("stopped", ["", "c"])
def test_a_node_with_one_live_neighbour_keeps_polling_it(stopped, sim_seed, rounds):
    async def main(sim):
        await idle(sim, Config(), "ab" + stopped)
        for name in stopped:
            await sim.stop(name)
        await trio.sleep(20)
        rounds.clear()
        await trio.sleep(10)
        assert rounds.count(("a", "b")) >= 9

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("names", ["ab", "abcde"])
@pytest.mark.parametrize("delay", [0.3, 0.45])
def test_distant_idle_members_are_not_probed(names, delay, sim_seed, monkeypatch):
    async def main(sim):
        nodes = await idle(sim, Config(), names)
        monkeypatch.setattr(FailureDetector, "_probe", note_probe)
        for step in range(1, 6):  # a sudden delay is a silence
            sim.network.everywhere(delay=delay * step / 5)
            await trio.sleep(3)
        await trio.sleep(60)
        assert probed == []
        assert [node.members.health for node in nodes] == [0] * len(names)

    async def note_probe(_, name):
        probed.append(name)

    probed = []
    simulate(main, seed=sim_seed)


def test_links_that_came_up_together_do_not_ping_in_step(sim_seed):
    async def main(sim):
        nodes = await idle(sim, Config())
        await trio.sleep(30)
        ages = [link.last_seen for node in nodes for link in node.kernel.links()]
        assert {int(4 * age) for age in ages} == {0, 1, 2, 3}

    simulate(main, seed=sim_seed)


def test_only_valid_fields_of_members_count(sim_seed):
    async def main(sim):
        a, *_ = await idle(sim, Config(), "abc")
        hashes, now = a.kernel.piggyback, sim.now
        own, _ = hashes.fields_for("b")
        for fields in ([], [1], ["1", True], [1.0, True], [None, None], [[1], {}]):
            assert not hashes.receive("b", fields, now)
            assert hashes.agrees("b", now)
        assert not hashes.receive("b", [own, 1], now)
        assert hashes.receive("b", [own, True, "later"], now)
        assert not hashes.receive("stranger", [own, True], now)
        assert not hashes.agrees("stranger", now)
        assert hashes.fields_for("stranger") == ()
        await a.gossip.remove("b")
        await until(lambda: repr(hashes) == "<PiggybackedHashes of 1>")

    simulate(main, seed=sim_seed)


def test_only_recent_hashes_of_chosen_neighbours_direct_a_round(sim_seed):
    async def main(sim):
        a, *_ = await idle(sim, LARGE)
        hashes, now = a.kernel.piggyback, sim.now
        for name in NAMES[1:]:
            hashes.receive(name, [0, False], now)
        chosen = choose_neighbours("a", NAMES[1:])
        assert sorted(hashes.differing_peers(now + 1.4)) == sorted(chosen)
        assert hashes.differing_peers(now + 1.6) == []

    simulate(main, seed=sim_seed)
