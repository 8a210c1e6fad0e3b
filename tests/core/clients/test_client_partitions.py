"""A client that reaches both sides of a partition follows the side that can work."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

from clusterkit import DurableEntity, call, feed
from clusterkit.client.contact import Contact
from clusterkit.errors import NodeDown
from clusterkit.events import LinkUp, MemberDown
from tests.entities.feeds.counters import Board, Wall, client_of, read
from tests.marks import few_seeds
from tests.sim.rings import form, listening, until

STORE = "app.db"


class Tally(DurableEntity[int], kind="tally"):
    @feed
    def counts(self) -> int:
        return self.state

    @call
    def add(self) -> int:
        self.state += 1
        self.counts.publish(self.state)
        return self.state


@asynccontextmanager
async def cluster(sim, names, given):
    """Yield a client whose connected node is `a`, and the nodes."""
    options = {"entities": [Tally, Board], "actors": {"wall": Wall}, "store": STORE}
    nodes = dict(zip(names, await form(sim, names, **options), strict=True))
    await trio.sleep(2)
    sim.partition({"a", "web"}, set(names))
    async with client_of(sim, *(nodes[name] for name in given)) as client:
        assert client.connected_to == "a"
        sim.heal()
        yield client, nodes


def cut(sim, side, *, peers=True, store=True, silent=True):
    """Cut some nodes off; the client reaches all."""
    if peers:
        sim.partition({*side, "web"}, {*sim.nodes, "web"} - {*side})
    for name in side if store else ():
        sim.store(STORE).down(name, silent=silent)


def key_at(client, host):
    keys = map(str, range(999))
    return next(key for key in keys if client.owner(key, kind="tally").id == host)


def owners(node):
    return {node.owner(str(key), kind="tally").id for key in range(60)}


async def last(updates, seconds=2):
    """Return the latest count, be it a snapshot or an event."""
    found = (await read(updates, seconds))[-1]
    return found[0] if isinstance(found, list) else found


@pytest.fixture
def asked(monkeypatch):
    """The nodes that clients have asked for their side."""
    found, ask = [], Contact._ask

    async def counting(self, node):
        found.append(node.id)
        return await ask(self, node)

    monkeypatch.setattr(Contact, "_ask", counting)
    return found


@pytest.mark.parametrize(
    ("names", "given", "side", "fault", "contacts"),
    [
        ("abc", "abc", "a", {}, "bc"),
        ("abc", "abc", "a", {"silent": False}, "bc"),
        ("abc", "abc", "a", {"store": False}, "bc"),
        ("abc", "abc", "a", {"peers": False}, "a"),
        ("abc", "a", "a", {}, "a"),
        ("abc", "a", "a", {"store": False}, "a"),
        ("ab", "ab", "a", {}, "b"),
        ("ab", "a", "a", {}, "a"),
        ("abcde", "abcde", "ab", {}, "cde"),
        ("abcde", "ab", "ab", {"store": False}, "a"),
        ("abcde", "abcde", "abc", {}, "de"),
    ],
    ids=str,
)
@few_seeds
async def test_calls_and_feeds_go_to_the_healthy_side_and_back(
    sim, names, given, side, fault, contacts
):
    async with cluster(sim, names, given) as (client, nodes):
        healthy, everyone = nodes[names[-1]], set(names)
        mine, theirs = key_at(client, "a"), key_at(client, healthy.name)
        tally, board = client.entity(Tally, mine), client.entity(Board, theirs)
        await board.call(Board.add)
        async with (
            tally.subscribe(Tally.counts) as moving,
            client.entity(Tally, theirs).subscribe(Tally.counts) as staying,
        ):
            assert await tally.call(Tally.add) == 1
            cut(sim, side, **fault)
            await trio.sleep(25)
            assert owners(client) == owners(healthy) == everyone - {*side}
            assert client.connected_to in contacts
            assert await tally.call(Tally.add) == 2
            assert await healthy.entity(Tally, mine).call(Tally.add) == 3
            assert await healthy.entity(Tally, theirs).call(Tally.add) == 1
            assert (await last(moving), await last(staying)) == (3, 1)
            assert (moving.error, staying.error) == (None, None)
            assert await board.call(Board.counted) == 1
            contact = client.connected_to
            sim.heal()
            sim.store(STORE).up()
            await until(lambda: owners(client) == everyone, 40)
            assert await tally.call(Tally.add) == 4
            assert await last(moving, 5) == 4
            assert client.connected_to == contact


@few_seeds
async def test_it_stays_in_a_tie_until_its_side_loses_the_store(sim):
    async with cluster(sim, "ab", "ab") as (client, _):
        cut(sim, "a", store=False)
        for count in range(1, 20):
            await trio.sleep(4)
            assert await client.entity(Tally, "x").call(Tally.add) == count
            assert client.connected_to == "a"
        cut(sim, "a", peers=False)
        assert await client.entity(Tally, "x").call(Tally.add) == 20
        assert client.connected_to == "b"


@few_seeds
async def test_a_feed_says_why_it_is_silent_until_a_better_node_answers(sim):
    async with cluster(sim, "abc", "abc") as (client, nodes):
        key = key_at(client, "a")
        async with client.entity(Tally, key).subscribe(Tally.counts) as updates:
            cut(sim, "a", peers=False)
            sim.partition({"a", "web"}, {"b", "c"})
            error = await until(lambda: updates.error, 30)
            assert isinstance(error, NodeDown)
            assert "a reaches neither the store nor most members" in str(error)
            assert await nodes["b"].entity(Tally, key).call(Tally.add) == 1
            await trio.sleep(60)
            cut(sim, "a", store=False)
            assert (await last(updates, 20), updates.error) == (1, None)


@pytest.mark.parametrize("given", ["a", "abc"])
@few_seeds
async def test_it_comes_to_rest_in_a_cluster_that_has_shrunk(sim, asked, given):
    async with cluster(sim, "abc", given) as (client, _):
        tally = client.entity(Tally, "x")
        async with tally.subscribe(Tally.counts) as updates:
            await sim.crash("b")
            await sim.crash("c")
            assert await tally.call(Tally.add) == 1
            await trio.sleep(300)
            asked.clear()
            for count in range(2, 12):
                await trio.sleep(30)
                assert await tally.call(Tally.add) == count
            assert len(asked) <= 2
            assert (client.connected_to, updates.error) == ("a", None)


@few_seeds
async def test_a_client_of_the_healthy_side_asks_no_other_node(sim, asked):
    async with cluster(sim, "abc", "abc") as (client, _):
        async with listening(client, MemberDown, LinkUp) as events:
            cut(sim, "c")
            await trio.sleep(30)
        assert (asked, events, client.connected_to) == ([], [MemberDown("c")], "a")


@pytest.mark.parametrize("crashes", [False, True])
@few_seeds
async def test_a_stand_in_that_is_lost_or_cut_off_is_replaced(sim, crashes):
    async with cluster(sim, "abcde", "a") as (client, _):
        cut(sim, "a")
        await until(lambda: "a" not in owners(client), 40)
        stand_in, _ = client._contact._source
        rest = set("bcde") - {stand_in}
        if crashes:
            await sim.crash(stand_in)
        else:
            sim.partition({"a", "web"}, {stand_in, "web"}, {*rest, "web"})
        await until(lambda: owners(client) == rest, 40)
        assert await client.entity(Tally, "x").call(Tally.add) == 1


@few_seeds
async def test_it_leaves_a_stand_in_that_is_cut_off_while_no_given_node_runs(sim):
    async with cluster(sim, "abcd", "a") as (client, _):
        await sim.crash("a")
        await until(lambda: "a" not in owners(client), 40)
        stand_in, _ = client._contact._source
        cut(sim, stand_in)
        await until(lambda: owners(client) == set("bcd") - {stand_in}, 40)


@few_seeds
async def test_it_looks_again_if_the_better_node_fails_at_once(sim, monkeypatch):
    def move_and_lose(self, node):
        monkeypatch.undo()
        sim.network.wall("web", node.id)
        sim.network.abort("web", node.id)
        self._move_to(node)

    async with cluster(sim, "abc", "a") as (client, _):
        monkeypatch.setattr(Contact, "_move_to", move_and_lose)
        cut(sim, "a")
        await until(lambda: owners(client) == set("bc"), 40)


@pytest.mark.parametrize(("names", "side"), [("abc", "a"), ("abcde", "abc")])
@few_seeds
async def test_late_failures_of_the_side_that_it_has_left_do_not_bring_it_back(
    sim, names, side
):
    async def keep_calling(tally):
        while True:
            await tally.within(60).call(Tally.add)
            await trio.sleep(0.2)

    async with cluster(sim, names, names) as (client, _), trio.open_nursery() as calls:
        for name in names:
            calls.start_soon(keep_calling, client.entity(Tally, key_at(client, name)))
        cut(sim, side)
        await until(lambda: owners(client) == {*names} - {*side}, 40)
        for _ in range(40):
            await trio.sleep(0.5)
            assert client.connected_to in {*names} - {*side}
        calls.cancel_scope.cancel()
