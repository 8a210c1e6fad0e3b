"""Two nodes with the same name: the second is refused with `NameTaken`."""

import pytest
import trio

from clusterkit.cluster.platform import Platform
from clusterkit.errors import NameTaken, NodeDown, RingError
from clusterkit.node.creation import create_cluster
from clusterkit.testing import simulate
from tests.sim.rings import form


def second_foo(sim, **options):
    """Create a node called foo on another host."""

    async def in_place(function, *args):
        await trio.lowlevel.checkpoint()
        return function(*args)

    platform = Platform(
        transport=sim.network.host("elsewhere"),
        rng=sim.generator("elsewhere"),
        disk=sim.disk("elsewhere"),
        wall_clock=sim.wall,
        run_blocking=in_place,
        watchdog=False,
    )
    return create_cluster(
        "foo", "elsewhere", 7022, cookie="simulated", platform=platform, **options
    )


def test_a_live_seed_with_this_nodes_name_ends_the_block():
    async def main(sim):
        foo = await sim.start("foo")
        with pytest.raises(NameTaken, match="foo@foo:7022"):
            async with second_foo(sim, seeds=[foo.address]):
                await trio.sleep(60)

    simulate(main)


def test_meeting_a_live_node_of_the_same_name_raises_name_taken():
    async def main(sim):
        foo = await sim.start("foo")
        async with second_foo(sim) as other:
            with pytest.raises(NameTaken):
                await other.meet(foo.address)

    simulate(main)


def test_a_seed_that_is_the_node_itself_is_skipped():
    async def main(sim):
        foo = await sim.start("foo", seeds=["foo@foo:7022"])
        await trio.sleep(5)
        with pytest.raises(RingError, match="itself"):
            await foo.meet("foo@foo:7022")

    simulate(main)


def test_a_seed_at_a_former_address_of_this_node_is_given_up():
    async def main(sim):
        await sim.start("bar")
        async with second_foo(sim, seeds=["foo@bar:9"]) as other:
            await trio.sleep(60)
            assert [node.id for node in other.ring.nodes()] == ["foo"]
            with pytest.raises(NodeDown):
                await other.meet("foo@bar:9")

    simulate(main)


def test_a_node_with_a_copy_of_a_live_nodes_state_file_ends():
    async def main(sim):
        bar, _ = await form(sim, ["bar", "foo"], disk=True)
        state = await sim.disk("foo").read("/state/foo")
        await sim.disk("elsewhere").replace_atomically("/state/foo", state)
        with pytest.raises(NameTaken, match="another live node is called foo"):
            async with second_foo(sim, state="/state/foo"):
                await trio.sleep(60)
        await trio.sleep(10)
        assert bar.ring.get("foo").host == "foo"

    simulate(main)
