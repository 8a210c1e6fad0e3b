"""A monitoring thread reads a node: it gets whole answers, or a clear refusal."""

from __future__ import annotations

import sys
from itertools import count

import trio

from clusterkit.errors import ClusterError
from tests.unit.nodes import alone, pair, virtual
from tests.unit.runtime.intruders import from_a_thread, refused


def interleaved(read, change):
    """Return what `read` returns while `change` runs before each line of it.

    The node's thread may run between any two lines of another thread.
    """

    def trace(*_):
        sys.settrace(None)
        change()
        sys.settrace(trace)
        return trace

    read()  # makes what is made only once
    before = sys.gettrace()
    sys.settrace(trace)
    try:
        return read()
    finally:
        sys.settrace(before)


async def handle(_):
    raise AssertionError


@virtual
async def test_snapshots_that_need_the_event_loop_are_refused():
    async with pair() as (a, _):
        refused(a.statistics)
        refused(a.members.all)
        assert [link.peer for link in a.statistics().links] == ["b"]
        assert [member.id for member in a.members.all()] == ["a"]


@virtual
async def test_services_can_be_read_while_they_change():
    async with alone() as node:
        numbers = count()
        services = node.services
        services.need("db")
        services.advertise("web")

        def advertise():
            services.advertise(f"s{next(numbers)}")

        def need():
            services.need(f"s{next(numbers)}")

        assert "web" in interleaved(services.names, advertise)
        (web,) = interleaved(lambda: services.all("web"), advertise)
        assert web.node == "a"
        assert "db" in interleaved(lambda: services.missing, need)


@virtual
async def test_keys_can_be_read_while_they_change():
    async with alone() as node:
        numbers = count()
        node.state.set("first", 1)
        change = lambda: node.state.set(f"k{next(numbers)}", 1)  # noqa: E731
        assert "first" in interleaved(lambda: node.state.keys("a"), change)


@virtual
async def test_members_can_be_read_while_they_change():
    async with alone() as node:
        numbers = count()
        liveness = node.members._liveness

        def change():
            liveness.keep_to([f"n{n}" for n in range(next(numbers))], 0.0)

        assert interleaved(node.members.alive, change)[0] == "a"


@virtual
async def test_channels_can_be_read_while_they_change():
    async with alone() as node:
        numbers = count()
        node.channels.join("x", handle)
        change = lambda: node.channels.join(f"c{next(numbers)}", handle)  # noqa: E731
        assert interleaved(node.channels.statistics, change).joined >= 1


@virtual
async def test_a_read_in_another_thread_stores_nothing_for_the_node():
    async with alone() as node:
        node.channels.join("x", handle)
        effects = node.gossip._effects
        effects._members = None  # as after a change that was not read yet
        found = []
        reads = [
            lambda: found.append(node.channels.members("x")),
            lambda: found.append(node.ring),
            lambda: found.append(node.owner("key")),
        ]
        assert [from_a_thread(read) for read in reads] == [None] * 3
        assert (effects._members, node.channels._members.cached) == (None, {})
        assert found == [("a",), node.ring, node.info]
        await trio.lowlevel.checkpoint()


async def test_a_refusal_says_how_to_read_from_a_thread():
    async with alone() as node:
        token = trio.lowlevel.current_trio_token()
        read = lambda: trio.from_thread.run_sync(node.statistics, trio_token=token)  # noqa: E731
        seen = await trio.to_thread.run_sync(read)
        assert seen.links == ()
        error = from_a_thread(node.statistics)
        assert isinstance(error, ClusterError)
        assert "trio_token" in str(error)
