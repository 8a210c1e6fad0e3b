"""Clusters over HTTP in virtual time: the nodes and the network between them."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

import trio

from clusterkit.cluster.shutdown_once import Shutdown
from clusterkit.httpcluster.creation import create_http_cluster
from clusterkit.httpcluster.transport import WITHIN, NoAnswer
from clusterkit.testing.sim import simulate

COOKIE = "simulated"


def url(name):
    return f"http://{name}.example/cluster"


@dataclass
class Process:
    """One process of a node."""

    cluster: object = None
    ending: Shutdown = field(default_factory=Shutdown)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    ended: trio.Event = field(default_factory=trio.Event)


class HttpWorld:
    """Nodes by name, and the network that carries their requests.

    Args:
        sim: The simulation.
        nursery: Runs the nodes.
        loss: The share of requests, and of answers, that are lost.

    Attributes:
        posted: The requests that were sent: sender, URL and body.
        hangs: Names of nodes that answer nothing.
        slow: Seconds by which a node's answers are delayed, by name.
        stand_ins: Objects with a `gossip` method that answer in place of a node, by
            name.
    """

    def __init__(self, sim, nursery, loss=0.0):
        self.sim = sim
        self.loss = loss
        self.posted = []
        self.hangs = set()
        self.slow = {}
        self.stand_ins = {}
        self._nursery = nursery
        self._rng = sim.generator("web")
        self._processes = {}
        self._options = {}
        self._started = 0
        self._groups = ()

    @property
    def nodes(self):
        """The running nodes by name."""
        return {
            n: process.cluster
            for n, process in self._processes.items()
            if process.cluster
        }

    async def start(self, name, *, wall=0.0, at=None, **options):
        """Start a node.

        `wall` is how many seconds its clock is ahead. `at` is a URL that it claims
        instead of its own.
        """
        self._options[name] = {"wall": wall, "at": at, **options}
        options = {"cookie": COOKIE, "allow": ["*.example"], **options}
        self._started += 1
        process = self._processes[name] = Process()
        sim = self.sim
        platform = replace(
            sim.platform(name),
            rng=sim.generator(f"http/{name}/{self._started}"),
            wall_clock=lambda: sim.wall() + wall,
            ending=process.ending,
        )
        await trio.sleep(0.005)
        options = {"platform": platform, "post": self._post_of(name), **options}
        at_url = at or url(name)
        return await self._nursery.start(self._run_node, name, at_url, process, options)

    async def _run_node(self, name, at_url, process, options, *, task_status):
        try:
            with process.scope:
                async with create_http_cluster(name, at_url, **options) as cluster:
                    process.cluster = cluster
                    task_status.started(cluster)
                    await trio.sleep_forever()
        finally:
            process.cluster = None
            process.ended.set()

    async def stop(self, name):
        """Shut a node down."""
        self._processes[name].scope.cancel()
        await self._processes[name].ended.wait()

    async def crash(self, name):
        """End a node's process without a shutdown."""
        self._processes[name].ending.cut()
        await self.stop(name)

    async def restart(self, name, **changes):
        """Start a node again with the same options."""
        return await self.start(name, **{**self._options[name], **changes})

    def partition(self, *groups):
        self._groups = groups

    def _is_cut(self, a, b):
        return any((a in group) != (b in group) for group in self._groups)

    def _post_of(self, sender):
        async def post(to, body):
            receiver = to.removeprefix("http://").partition(".")[0]
            self.posted.append((sender, to, body))
            await self._travel(sender, receiver)
            cluster = self.stand_ins.get(receiver) or self.nodes.get(receiver)
            if cluster is None:
                raise NoAnswer("connection refused")
            await trio.sleep(self.slow.get(receiver, 0.0))
            response = cluster.gossip(body, sender)
            await self._travel(receiver, sender)
            return response

        return post

    async def _travel(self, a, b):
        lost = self._rng.random() < self.loss
        if lost or self._is_cut(a, b) or {a, b} & self.hangs:
            await trio.sleep(WITHIN)
            raise NoAnswer("no answer in time")
        await trio.sleep(self._rng.uniform(0.001, 0.02))


async def formed(world, count, *, monitors=1, within=60.0, **options):
    """Start nodes with the first as their seed; return them once all know each
    other."""
    names = [f"n{number}" for number in range(count)]
    nodes = [
        await world.start(
            name, seeds=[url(names[0])], monitor=number < monitors, **options
        )
        for number, name in enumerate(names)
    ]
    await until(lambda: all(sees(node, names) for node in nodes), within)
    places = lambda: [m.url for node in nodes for m in node.members.all()]  # noqa: E731
    await until(lambda: all(places()), within)
    return nodes


def sees(node, names):
    return sorted(node.members.alive()) == sorted(names)


async def until(condition, seconds=60.0):
    """Wait until a condition holds; return how many seconds that took."""
    began = trio.current_time()
    with trio.fail_after(seconds):
        while not condition():
            await trio.sleep(0.05)
    return trio.current_time() - began


def run_world(scenario, seed=0, limit=3600.0, **world):
    """Run `scenario(world)` in virtual time."""

    async def main(sim):
        async with trio.open_nursery() as nursery:
            await scenario(HttpWorld(sim, nursery, **world))
            nursery.cancel_scope.cancel()

    return simulate(main, seed=seed, limit=limit)
