"""The ring, its members, their published state, and events."""

from clusterkit.discovery import SeedFile
from clusterkit.events import MemberUp, StateUpdated
from tests.fronts.tour.fronts import until
from tests.fronts.tour.visit import Needs


async def owners(node, peer, senders):
    ring, gossip = node.ring, node.gossip
    assert gossip.ring == ring
    for key in "abcdefgh":
        expected = ring.range_next(key, 2)
        assert set(expected) == {node.info, peer.info}
        assert await gossip.range(key) == await gossip.find(key) == expected
        for sender in senders:
            assert sender.ring == ring
            assert await sender.owner(key) == expected[0]
            assert await sender.owners(key) == expected
    assert await gossip.next("foo") == await gossip.prev("foo") == (peer.info,)
    assert await gossip.select_random(5) == ("bar",)
    assert not any(gossip.ignored.values())


async def members(node, peer):
    assert await node.members.alive() == ("foo", "bar")
    assert await node.members.state("bar") == "alive"
    ports = [(member.id, member.port) for member in await node.members.all()]
    assert ports == [("bar", peer.port), ("foo", node.port)]
    assert "foo" in await node.members.why("bar")
    await until(lambda: node.members.health, 0)


async def meet_leave_and_join(node, stranger):
    gossip, sizes = node.gossip, []

    async def changed(old, new):
        sizes.append(
            (len(old.nodes()), len(new.nodes()), await gossip.is_member("baz"))
        )

    await gossip.on_process(changed)
    clock = gossip.clock
    assert await node.meet(stranger.address)
    assert not await gossip.meet(stranger.address)
    assert gossip.clock != clock
    await until(lambda: sizes, [(1, 2, True)])

    assert await gossip.leave()
    assert gossip.name == ""
    await until(stranger.members.alive, ("baz",))
    assert await gossip.join("ring")
    assert gossip.name == "ring"
    assert await gossip.meet(stranger.address)
    await until(stranger.members.alive, ("baz", "foo"))


async def insert_update_and_remove(node, stranger):
    assert await node.gossip.insert(stranger.address)
    await until(lambda: stranger.gossip.is_member("foo"))
    assert await node.gossip.update(stranger.address, 7)
    await until(lambda: stranger.ring.weights()["baz"], 7)
    assert await node.gossip.remove("baz")
    assert not await node.gossip.is_member("baz")
    await until(stranger.members.alive, ("baz",))


async def insert_and_remove_several(node, peer, stranger):
    assert await node.gossip.minsert([peer.address, stranger.address])
    await until(lambda: len(peer.ring.nodes()) == len(stranger.ring.nodes()) == 3)
    assert await node.gossip.mremove(["foo", "bar", "baz"])
    assert await node.members.alive() == ("foo",)


async def seeds(node, stranger):
    await node.gossip.seek([stranger.info])
    assert node.gossip.seeking == (stranger.info,) or await node.gossip.is_member("baz")
    await until(node.members.alive, ("foo", "baz"))
    await until(lambda: node.gossip.seeking, ())


def _with_seed_file(folder):
    (folder / "seeds").touch()
    return {"host": "127.0.0.1", "discover": SeedFile(folder / "seeds", interval=0.05)}


@Needs(options=_with_seed_file)
async def discovery(node, stranger, folder):
    async def found():
        return [(each.source, each.state) for each in await node.discovery.found()]

    [source] = await node.discovery.sources()
    assert await found() == []
    (folder / "seeds").write_text(stranger.address)
    await until(found, [(source, "member")])
    assert await node.gossip.is_member("baz")
    assert not any(node.discovery.refused.values())


async def state(node, peer):
    assert await node.state.peers() == ("foo", "bar")
    async with peer.events(StateUpdated) as events:
        await node.state.set("zones", ["north"])
        (await node.state.get("zones")).append("only in the copy")
        assert await node.state.value("foo", "zones") == ["north"]
        assert "zones" in await node.state.keys("foo")
        while (event := await anext(events)).key != "zones":
            pass
        assert event == StateUpdated("foo", "zones", ["north"])
        assert await peer.state.value("foo", "zones") == ["north"]

    assert await node.state.delete("zones")
    assert not await node.state.delete("zones")
    await until(lambda: peer.state.value("foo", "zones", "gone"), "gone")


async def events(node, client, stranger):
    async with node.events(MemberUp) as ours, client.events(MemberUp) as theirs:
        await node.meet(stranger.address)
        for subscription in (ours, theirs):
            assert await anext(aiter(subscription)) == MemberUp("baz")
