"""A node itself: its address, readiness, links, cookies and end."""

import os
import signal
import threading

import pytest

from clusterkit import NodeInfo
from clusterkit.errors import ConfigError, NoSuchActor
from tests.fronts.tour.adapter import without_loop
from tests.fronts.tour.fronts import until
from tests.fronts.tour.visit import Needs


async def identity(node, client):
    assert (node.name, node.host, node.phase) == ("foo", "127.0.0.1", "running")
    assert node.address == f"foo@127.0.0.1:{node.port}"
    assert node.info == NodeInfo("foo", "127.0.0.1", node.port)
    assert node.incarnation == (await node.members.all())[0].incarnation
    assert client.name.startswith("visitor")
    assert client.connected_to == "foo"


@Needs(options=lambda folder: {"state": folder / "ring"})
async def offline(node, folder):
    for online in (False, True):
        await node.set_online(online)
        assert node.is_ready is online
        assert not (folder / "ring.status").exists()
    await node.set_online_durably(False)
    assert not node.is_ready
    assert "offline" in (folder / "ring.status").read_text()
    assert await node.call("counter", "add", 1) == 1


async def links(node, stranger):
    assert not await node.kernel.is_connected("baz")
    await node.kernel.connect(stranger.address)
    assert await node.kernel.is_connected("baz")
    assert [link.peer for link in await node.kernel.links()] == ["baz"]
    assert await node.call("counter@baz", "where") == "counter@baz"
    assert not await node.gossip.is_member("baz")
    await node.kernel.disconnect("baz")
    assert not await node.kernel.is_connected("baz")


async def cookies(node, stranger, folder):
    file = folder / "cookie"
    assert node.cookies.file == file
    old, new = file.read_text().strip(), "the-next-cookie-of-the-tour"
    [before] = await node.cookies.fingerprints()
    assert not await node.cookies.reload()
    with pytest.raises(ConfigError):
        await node.cookies.replace(new)

    file.write_text(f"{old}\n{new}\n")
    assert await node.cookies.reload()
    first, second = await node.cookies.fingerprints()
    assert first == before != second
    assert await node.cookies.replace(new)
    assert await node.cookies.fingerprints() == [second]
    assert await stranger.cookies.replace(new, force=True)
    assert await node.meet(stranger.address)


async def links_and_cookies_of_a_client(node, client):
    assert await client.kernel.is_connected("foo")
    assert [link.peer for link in await client.kernel.links()] == ["foo"]
    assert await client.cookies.fingerprints() == await node.cookies.fingerprints()
    client.cookies.file.write_text("the-next-cookie-of-the-tour")
    for each in (node, client):
        await each.cookies.reload(force=True)
    assert await client.cookies.fingerprints() == await node.cookies.fingerprints()


async def drain(node):
    await node.drain()
    await until(lambda: node.phase != "running")
    assert not node.is_ready


async def shutdown(node, peer):
    await node.cast("counter@bar", "bump", 1)
    await node.shutdown()
    assert node.phase == "ended"
    assert await peer.call("counter", "take") == 1
    await until(peer.members.alive, ("bar",))
    with pytest.raises(NoSuchActor):
        await node.call("counter", "take")


@Needs(places=["program"])
async def serve_forever(node):
    before = signal.getsignal(signal.SIGTERM)

    def terminate():
        without_loop(until(lambda: signal.getsignal(signal.SIGTERM) != before))
        os.kill(os.getpid(), signal.SIGTERM)

    operator = threading.Thread(target=terminate)
    operator.start()
    await node.serve_forever()
    operator.join()
    assert node.phase == "ended"
    assert signal.getsignal(signal.SIGTERM) == before
