"""A directory that tells simulated nodes where the others are, in any supported way.

The seeds and sources are those of the product. Only the web server and the name server
that they ask are simulated. The directory always has the present addresses.
"""

from __future__ import annotations

import json
import socket

import httpx
import trio

from clusterkit.discovery import Dns, MasterList, SeedFile, http
from clusterkit.testing.sim import PORT
from tests.sim.rings import members

WAYS = ("seeds", "seed_file", "addresses", "dns", "master_list", "beacons")
"""Seeds are host names. `addresses` is a seed file without the names of the nodes, which
DNS lacks, too. The others have the names."""

KINDS = ("seeds", "seed_file", "addresses", "beacons")
"""One way of each kind: `master_list` is like `seed_file`, and `dns` like `addresses`."""

HOST = "cluster.lan"
"""The name that DNS resolves to the addresses of all nodes."""


class Directory:
    """Tells where the nodes are.

    Args:
        way: One of `WAYS`.
        path: For the seed file.
        monkeypatch: Replaces the connections to the web server.
    """

    def __init__(self, way, path, monkeypatch):
        self.way, self.path, self.names = way, path, ""
        monkeypatch.setattr(http, "open_client", self._open_client)

    async def start(self, sim, names, *, seconds=15.0, **options):
        """Start nodes that find each other; return them when they are united."""
        self.sim, self.names = sim, names
        trio.socket.set_custom_hostname_resolver(self)
        for name in names:
            sim.network.alias(name, f"{name}.lan")
        self.publish()
        nodes = [await sim.start(n, **self.options(n), **options) for n in names]
        await united(sim, names, seconds=seconds)
        return nodes

    def options(self, name):
        """Return the options by which a node finds the others."""
        if self.way == "seeds":
            others = self.names.replace(name, "")
            return {"seeds": [f"{other}@{other}.lan:{PORT}" for other in others]}
        sources = {
            "seed_file": lambda: [SeedFile(self.path)],
            "addresses": lambda: [SeedFile(self.path)],
            "dns": lambda: [Dns(HOST)],
            "master_list": lambda: [MasterList("http://cluster.lan/nodes")],
            "beacons": lambda: True,
        }
        return {"discover": sources[self.way]()}

    def publish(self):
        """Write the present addresses into the seed file."""
        named = "" if self.way == "addresses" else "{}@"
        lines = (f"{named.format(n)}{host}:{PORT}" for n, host in self._hosts())
        self.path.write_text("\n".join(lines))

    def _hosts(self):
        return [(name, self.sim.network.address(name)) for name in self.names]

    # The name server.

    async def getaddrinfo(self, host, *_):
        await trio.lowlevel.checkpoint()
        assert host == HOST.encode()
        stream = socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, ""
        return [(*stream, (address, PORT)) for _, address in self._hosts()]

    # The web server.

    def _open_client(self, headers=None, **_):
        return httpx.AsyncClient(transport=httpx.MockTransport(self._answer))

    async def _answer(self, request):
        nodes = [{"id": n, "host": host, "port": PORT} for n, host in self._hosts()]
        return httpx.Response(200, stream=_Body(json.dumps({"nodes": nodes}).encode()))


class _Body(httpx.AsyncByteStream):
    def __init__(self, content):
        self._parts = iter([content])

    def __aiter__(self):
        return self

    async def __anext__(self):
        for part in self._parts:
            return part
        raise StopAsyncIteration


async def united(sim, names, *, lists=None, seconds=15.0):
    """Wait until nodes are in one ring and reach each other where they are.

    Args:
        sim: The simulation.
        names: The hosts of the nodes, which have the same names.
        lists: The members of the ring; by default the nodes.
        seconds: Most virtual seconds to wait.
    """
    with trio.move_on_after(seconds):
        while faults(sim, names, lists or names):
            await trio.sleep(0.05)
        return
    wrong = "; ".join(faults(sim, names, lists or names))
    raise trio.TooSlowError(f"not united after {seconds:g} s: {wrong}")


def faults(sim, names, lists):
    """Return what is wrong with a ring of nodes, as texts."""
    wrong = []
    for name in names:
        node = sim.nodes.get(name)
        if node is None:
            wrong.append(f"{name} is not running")
            continue
        if members(node) != lists:
            wrong.append(f"{name} lists {members(node)}")
        for info in node.ring.nodes():
            if info.id not in names:
                continue
            if info.host != sim.network.address(info.id):
                wrong.append(f"{name} has {info}")
            if not node.kernel.is_connected(info.id):
                wrong.append(f"{name} has no link to {info.id}")
    return wrong


async def alone(sim, name, others, seconds=60.0):
    """Check that a node stays alone, and out of the ring of the others."""
    ends = sim.now + seconds
    while sim.now < ends:
        assert members(sim.nodes[name]) == name
        assert {members(sim.nodes[other]) for other in others} == {others}
        await trio.sleep(0.5)


async def move(sim, places, directory=None, pause=0.0):
    """Kill nodes, and start them at other addresses.

    Args:
        sim: The simulation.
        places: The new address of each host, in the order of the starts.
        directory: Told of the new addresses before the nodes start.
        pause: Virtual seconds between two starts.
    """
    for name in places:
        await sim.crash(name)
    for name, address in places.items():
        sim.network.move(name, address)
    if directory is not None:
        directory.publish()
    for name in places:
        await sim.restart(name)
        await trio.sleep(pause)
