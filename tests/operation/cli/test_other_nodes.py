"""Commands about another node than the connected one, and nodes that lack a command."""

from __future__ import annotations

from functools import partial

import pytest

from clusterkit import GenServer, call, cast
from clusterkit.cluster.reserved_names import NODE
from clusterkit.errors import BadArguments
from clusterkit.events import MemberLeft, MemberUp
from clusterkit.node import assembly
from clusterkit.node.commands.dispatcher import command
from clusterkit.node.commands.rows import actor_rows
from clusterkit.node.commands.server import CommandServer
from tests.integration.nodes import end_seen_by
from tests.waiting import until


@pytest.fixture
async def bar(foo, start_node):
    async with start_node("bar", actors={"counter": GenServer}) as node:
        await foo.meet(node.address)
        yield node


class Shop(GenServer):
    sold = 7

    @call
    async def total(self):
        return self.sold

    @cast
    async def close(self):
        self.sold = 0


class EarlierServer(CommandServer):
    """A command server that shows only its own node's actors."""

    @command
    async def actors(self):
        return actor_rows(self._clusterkit_process.runtime.registry, "command")


async def test_the_actors_of_another_node_are_shown(at_foo, bar):
    ran = await at_foo("actors", "bar")
    assert [row["name"] for row in ran.data] == ["command", "counter"]
    assert list(ran.data[0]) == [
        "name",
        "type",
        "state",
        "mailbox",
        "handled",
        "restarts",
        "supervisor",
        "error",
        "pause",
        "handler_age",
    ]
    assert [row["name"] for row in (await at_foo("actors", "foo")).data] == ["command"]


async def test_another_node_answers_for_its_links_and_a_ping(at_foo, bar):
    assert [row["node"] for row in (await at_foo("links", "bar")).data] == ["foo"]
    assert (await at_foo("ping", "bar")).data == "pong"


@pytest.mark.parametrize(
    ("target", "event", "code", "text"),
    [
        ("shop@bar", "clsoe", "badcall", "did you mean close?"),
        ("shop@bar", "total", "badcall", "'total' is a call, not a cast"),
        ("shop@bar", "close 1", "badarg", "too many positional arguments"),
        ("shpo@bar", "close", "noproc", "no actor 'shpo' runs on bar"),
    ],
)
async def test_a_cast_that_nothing_takes_on_another_node_is_refused(
    at_foo, foo, bar, target, event, code, text
):
    await bar.start("shop", Shop)
    ran = await at_foo("cast", target, *event.split())
    assert (ran.status, ran.code) == (1, code)
    assert f"{target} {event.split()[0]}: " in ran.err
    assert text in ran.err
    assert (await at_foo("cast", "shop@bar", "close")).status == 0
    assert await foo.call("shop@bar", "total") == 0  # behind the cast


@pytest.mark.parametrize("asked", [([], "x", []), ("shop", 1, []), ("shop", "x", None)])
async def test_a_peer_that_asks_nonsense_about_a_cast_gets_an_error(foo, bar, asked):
    with pytest.raises(BadArguments):
        await foo._runtime.call("bar", NODE, "expect_cast", asked, {}, 5.0)
    assert await foo.ping("bar") == "pong"


async def test_a_cast_is_sent_unchecked_if_its_node_fails_to_check_it(
    at_foo, foo, start_node, monkeypatch
):
    class BareNode(GenServer):
        @call
        async def ping(self):
            return "pong"

    monkeypatch.setattr(assembly, "node_actor", lambda *_: BareNode())
    async with start_node("old", actors={"shop": Shop}) as old:
        await foo.meet(old.address)
        assert (await at_foo("ping", "old")).data == "pong"
        for event in ("close", "clsoe"):
            assert (await at_foo("cast", "shop@old", event)).status == 0
        assert await foo.call("shop@old", "total") == 0


async def test_an_unknown_node_has_no_actors(at_foo):
    ran = await at_foo("actors", "nobody")
    assert ran.status != 0
    assert "nobody" in ran.err


async def test_a_connected_node_of_an_earlier_release_is_named(
    cli, start_node, monkeypatch
):
    monkeypatch.setattr(assembly, "CommandServer", EarlierServer)
    async with start_node("old") as old:
        at_old = partial(cli, "-p", old.port)
        assert [row["name"] for row in (await at_old("actors")).data] == ["command"]
        ran = await at_old("actors", "bar")
    assert (ran.status, ran.code) == (1, "badarg")
    assert "old runs another release of clusterkit" in ran.err


async def test_a_member_is_removed_without_its_address(at_foo, foo, bar):
    assert (await at_foo("remove", "bar")).data is None
    assert [node.id for node in foo.ring.nodes()] == ["foo"]
    ran = await at_foo("remove", "bar", terminal=True)
    assert (ran.status, ran.out) == (0, "bar was not a member\n")


async def test_several_members_are_removed_without_their_addresses(at_foo, foo):
    await foo.gossip.minsert(["x@h:1", "y@h:2", "z@h:3"])
    assert (await at_foo("mremove", "x", "nobody", "y", "h", 2)).status == 0
    assert [node.id for node in foo.ring.nodes()] == ["foo", "z"]


async def test_a_weight_is_changed_without_the_address(at_foo, foo, bar):
    address = foo.ring.get("bar")
    assert (await at_foo("update", "bar", "-w", 7)).status == 0
    assert (foo.ring.get("bar"), foo.ring.weight("bar")) == (address, 7)
    ran = await at_foo("update", "nobody", "-w", 7)
    assert (ran.status, ran.code) == (1, "not_in_ring")
    assert "give its host and port" in ran.err
    ran = await at_foo("update", "bar")
    assert (ran.status, ran.code) == (2, "usage")


@pytest.mark.parametrize(
    "words", ["ring", "nodes", "inspect", "weights", "members", "find key"]
)
async def test_a_node_without_a_ring_is_not_shown_as_a_ring(at_foo, foo, bar, words):
    await foo.gossip.leave()
    ran = await at_foo(*words.split(), terminal=True)
    assert ran.status == 0
    assert ran.out.startswith("foo is in no ring; ")


async def test_a_node_that_has_left_names_the_ring_to_join(at_foo, foo, bar):
    ring = foo.gossip.name
    await at_foo("leave")
    ran = await at_foo("meet", bar.address, terminal=True)
    assert ran.status == 1
    assert f"join one first, such as its former ring '{ring}'" in ran.err
    await at_foo("join", ring)
    assert (await at_foo("meet", bar.address)).status == 0
    assert foo.gossip.is_member("bar")


async def test_inspect_shows_the_states_only_on_a_terminal(
    at_foo, foo, start_node, home
):
    async with foo.events(MemberUp, MemberLeft) as events:
        async with start_node("bar", state=home / "bar.state") as bar:
            await foo.meet(bar.address)
            assert await anext(events) == MemberUp("bar")
            before = (await at_foo("inspect")).out
        assert await anext(events) == MemberLeft("bar")
    await until(lambda: end_seen_by(foo) == "stopped")
    rows = (await at_foo("inspect", terminal=True)).out.splitlines()[2:]
    assert [row.split()[::3] for row in rows] == [["bar", "stopped"], ["foo", "alive"]]
    assert (await at_foo("inspect")).out == before


async def test_a_node_without_a_ring_holds_no_keys(at_foo, foo):
    await foo.gossip.leave()
    rows = (await at_foo("ring")).data
    assert rows == [{"id": "foo", "weight": 3, "share": 0.0}]


async def test_a_member_that_has_shut_down_is_shown_as_stopped(
    at_foo, foo, start_node, home
):
    async with foo.events(MemberUp, MemberLeft) as events:
        async with start_node("bar", state=home / "bar.state") as bar:
            await foo.meet(bar.address)
            assert await anext(events) == MemberUp("bar")
            await bar.shutdown()
            assert await anext(events) == MemberLeft("bar")
            assert "ending" in (await at_foo("members", terminal=True)).out
    assert (await at_foo("members")).data[0]["state"] == "left"
    await until(lambda: end_seen_by(foo) == "stopped")
    shown = (await at_foo("members", terminal=True)).out.splitlines()
    assert [line.split()[0::2][:2] for line in shown[1:]] == [
        ["bar", "stopped"],
        ["foo", "alive"],
    ]
    assert (
        "began to stop, reported by" in (await at_foo("why", "bar", terminal=True)).out
    )
