"""Changes of the ring say when they have done less than their name promises."""

from __future__ import annotations

import socket

import pytest

from tests.waiting import until


@pytest.fixture
def port():
    """A port at which nothing listens."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        yield taken.getsockname()[1]


@pytest.mark.parametrize("words", [["leave"], ["leave", "--force"]])
async def test_a_leave_that_no_member_confirms_fails(at_foo, foo, port, words):
    await foo.gossip.insert(f"x@127.0.0.1:{port}")
    ran = await at_foo(*words)
    assert (ran.status, ran.code, foo.gossip.name) == (1, "ring", "")
    assert "`remove foo`" in ran.err
    await at_foo("join", "ring")
    assert (await at_foo(*words)).status == 0  # a lone node has nobody to tell


async def test_a_node_that_reaches_no_majority_warns(at_foo, foo, port):
    await foo.gossip.minsert([f"{name}@127.0.0.1:{port}" for name in "xyz"])
    await until(lambda: "alive" not in map(foo.members.state, "xyz"))
    ran = await at_foo("meet", "x", "127.0.0.1", port)
    assert "x is a member already, but its state is" in ran.err
    for command, name, size in ("remove", "x", 4), ("mremove", "y", 3):
        ran = await at_foo(command, name)
        assert (ran.status, foo.gossip.is_member(name)) == (0, False)
        assert f"reaches only 1 of {size} members" in ran.err
    assert (await at_foo("remove", "z")).err == ""


@pytest.mark.parametrize("command", ["insert", "minsert"])
async def test_an_insert_says_that_a_member_keeps_its_weight(at_foo, port, command):
    for weight in 5, 5, 6:
        ran = await at_foo(command, "x", "127.0.0.1", port, "-w", weight)
        assert (ran.status, "keeps its weight" in ran.err) == (0, weight == 6)
