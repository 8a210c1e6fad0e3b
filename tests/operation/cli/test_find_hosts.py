"""`find kind/key` shows the host of an entity, and any other key its owners in the ring."""

import pytest

from clusterkit import Entity
from tests.waiting import eventually


class Van(Entity, kind="van"): ...


@pytest.fixture
async def hosts(foo, start_node):
    options = {"entities": [Van], "seeds": [foo.address]}
    async with (
        start_node("a", **options) as a,
        start_node("b", **options) as b,
        start_node("c", **options) as c,
    ):
        await eventually(lambda: len(foo._runtime.router.placement.hosts) == 3)
        yield {"a": a, "b": b, "c": c}


def names(ran):
    return [node["id"] for node in ran.data]


async def test_it_names_the_host_and_its_successors(at_foo, foo, hosts):
    for key in ("1", "2", "3", "fi/hsl/7", "/", "ä b"):
        ran = await at_foo("find", f"van/{key}")
        assert (names(ran), ran.err) == ([foo.owner(key, kind="van").id], "")
    assert (await at_foo("find", "van/1", 0)).status == 2
    assert len(names(await at_foo("find", "van/1", 2))) == 2

    order = names(await at_foo("find", "van/1", 9))
    assert sorted(order) == [*hosts]
    for name in order:
        await eventually(lambda name=name: foo.owner("1", kind="van").id == name)
        hosts[name].set_online(False)
    await eventually(lambda: not foo._runtime.router.placement.hosts)
    assert (await at_foo("find", "van/1")).code == "noproc"


async def test_any_other_key_is_one_of_the_ring(at_foo, foo, hosts):
    for key in ("vans/1", "van", "/van/1"):
        ran = await at_foo("find", key, 2)
        assert names(ran) == [node.id for node in foo.gossip.find(key, 2)]
    assert "no node hosts a kind 'vans'" in (await at_foo("find", "vans/1")).err


async def test_a_cluster_without_entities_gets_no_note(at_foo):
    ran = await at_foo("find", "users/1")
    assert (names(ran), ran.err) == (["foo"], "")
