"""Idle members compare their data on Pings and Pongs, and send no other messages."""

from __future__ import annotations

import pytest
import trio

from clusterkit.cluster.gossip import neighbourhood
from clusterkit.cluster.gossip.neighbourhood import choose_neighbours
from clusterkit.cluster.gossip.rumours import Rumours
from clusterkit.config import Config
from clusterkit.events import LinkDown, MemberSuspect
from clusterkit.testing.sim import simulate

from .rings import Collector, form, listening, until

NAMES = "abcdefghij"
LARGE = Config(full_mesh=5, idle_close=3.0)
both_sizes = pytest.mark.parametrize("config", [Config(), LARGE], ids=["mesh", "large"])


@pytest.fixture(autouse=True)
def no_random_partners(monkeypatch):
    monkeypatch.setattr(neighbourhood, "RANDOM_PARTNER_SHARE", 0)


async def idle(sim, config, names=NAMES, **options):
    nodes = await form(sim, names, config=config, **options)
    await trio.sleep(12)
    return nodes


def sent(nodes):
    return sum(link.sent_messages for node in nodes for link in node.kernel.links())


async def as_an_earlier_release(node):
    """Let a node send no fields, and ignore those of others."""
    node.kernel.piggyback = None
    for link in node.kernel.peers.values():
        if link.connection is not None:
            link.connection.detach("closed")
    await trio.sleep(3)


@both_sizes
def test_an_idle_ring_sends_no_messages_and_keeps_its_links(config, sim_seed):
    async def main(sim):
        nodes = await idle(sim, config)
        before = sent(nodes), [node.kernel.links() for node in nodes]
        await trio.sleep(20)
        assert sent(nodes) == before[0]
        for node, links in zip(nodes, before[1], strict=True):
            now = [(link.state, link.reconnects) for link in node.kernel.links()]
            assert now == [(link.state, link.reconnects) for link in links]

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


def test_a_link_that_neither_end_has_chosen_is_closed(sim_seed):
    async def main(sim):
        nodes = await idle(sim, LARGE)
        node, far = next(
            (node, name)
            for node in nodes
            for name in NAMES
            if not node.kernel.is_connected(name)
        )
        async with listening(node, LinkDown) as events:
            await node.ping(far)
            await until(lambda: events)
        assert events == [LinkDown(far, "bye")]

    simulate(main, seed=sim_seed)


def test_every_node_of_a_mesh_repairs_a_lost_rumour_within_two_rounds(
    sim_seed, monkeypatch
):
    async def main(sim):
        writer, *others = await idle(sim, Config())
        monkeypatch.setattr(Rumours, "add", lambda *_: None)
        writer.state.set("key", 1)
        await until(lambda: all(n.state.value("a", "key") == 1 for n in others), 2.3)

    simulate(main, seed=sim_seed)


@both_sizes
def test_nodes_that_send_no_fields_are_polled(config, sim_seed, monkeypatch):
    async def main(sim):
        nodes = await idle(sim, config)
        old, new = nodes[::2], nodes[1::2]
        async with listening(new[0], MemberSuspect) as suspicions:
            for node in old:
                await as_an_earlier_release(node)
            monkeypatch.setattr(Rumours, "add", lambda *_: None)
            for writer in (old[0], new[0]):
                writer.state.set("key", 1)
                await until(
                    lambda: all(n.state.value(writer.name, "key") for n in nodes),  # noqa: B023
                    20,
                )
        assert suspicions == []

    simulate(main, seed=sim_seed)


def test_rounds_go_on_over_a_link_that_is_never_idle(sim_seed, monkeypatch):
    async def main(sim):
        a, b = await idle(sim, Config(), "ab", actors={"items": Collector})
        monkeypatch.setattr(Rumours, "add", lambda *_: None)
        for number in range(8):
            a.state.set("key", number)
            for _ in range(12):
                await a.call("items@b", "all")
                await trio.sleep(0.1)
            assert b.state.value("a", "key") == number

    simulate(main, seed=sim_seed)


def test_a_short_gossip_interval_still_gives_more_rounds(sim_seed):
    async def main(sim):
        nodes = await idle(sim, Config(gossip_interval=0.1), "ab")
        before = sent(nodes)
        await trio.sleep(10)
        assert sent(nodes) - before > 300  # of 400 calls and answers

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize(
    "fields", [(1,), ("1", True), (1.0, True), (None, None), ([1], {}), (1, 1)], ids=str
)
def test_invalid_fields_do_no_harm(fields, sim_seed, monkeypatch):
    async def main(sim):
        a, b = await idle(sim, Config(), "ab")
        monkeypatch.setattr(b.kernel.piggyback, "fields_for", lambda _: fields)
        async with listening(a, LinkDown) as events:
            await trio.sleep(3)
            before = sent([a])
            await trio.sleep(5)
        assert sent([a]) - before >= 4  # its rounds
        assert events == []

    simulate(main, seed=sim_seed)


def test_a_node_outside_of_the_ring_gets_no_fields_and_leaves_none(sim_seed):
    async def main(sim):
        a, _ = await idle(sim, Config(), "ab")
        assert a.kernel.piggyback.fields_for("stranger") == ()
        assert not a.kernel.piggyback.receive("stranger", [1, True], sim.now)
        assert repr(a.kernel.piggyback) == "<PiggybackedHashes of 1>"
        await a.gossip.remove("b")
        await until(lambda: repr(a.kernel.piggyback) == "<PiggybackedHashes of 0>")

    simulate(main, seed=sim_seed)
