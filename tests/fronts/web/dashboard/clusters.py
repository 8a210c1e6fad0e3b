"""Clusters to look at: real ones, simulated ones, and the demo."""

import subprocess
import sys
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from random import Random
from unittest.mock import Mock, patch

import trio
from anyio.from_thread import start_blocking_portal

from clusterkit import ClusterNode, Entity, GenServer, Supervisor, call, task, web
from clusterkit.core.replica import Part
from clusterkit.core.swim import MemberClaim
from clusterkit.errors import ClusterError
from clusterkit.node.overview.overview import overview_of
from clusterkit.testing import simulate

SECRET = "an operator's sécret"
OPERATOR = {"authorization": f"Bearer {SECRET}".encode()}
MARKUP = "\"'></pre><img src=x onerror=alert(1) class=injected>"


class Worker(GenServer):
    @call
    async def work(self, payload):
        await trio.sleep(len(payload) / 1e6)

    @call
    async def fail(self):
        raise ValueError(f"private error {MARKUP}")


class Cart(Entity, Worker):
    @call
    async def check_out(self, key):
        await self.pay[key].start()

    @task
    async def pay(self, run):
        await trio.sleep_forever()


class Pool(Supervisor):
    async def init(self):
        await self.start_child("worker", Worker)


APPLICATION = {"actors": {"pool": Pool}, "entities": {"cart": Cart}}


async def make_trouble(node):
    """Crash an actor and an entity, start a task, publish a value; with private texts."""
    node.state.set("token", f"private value {MARKUP}")
    cart = node.ref(Cart, "cart", key=f"private key {MARKUP}")
    for actor in (node.ref(Worker, "worker"), cart):
        with suppress(ClusterError):
            await actor.call(Worker.fail)
    await cart.call(Cart.check_out, f"private task {MARKUP}")


async def formed(sim, count):
    """Return the nodes of one ring. They are introduced by hand, which is faster."""
    names = [f"n{i:03}" for i in range(count)]
    options = {"rfactor": 8, "actors": {"pool": Pool}}
    nodes = [await sim.start(name, **options | APPLICATION) for name in names[:2]]
    nodes += [await sim.start(name, **options) for name in names[2:]]
    claims = {node.name: MemberClaim(node.incarnation, 0, 0) for node in nodes}
    parts = [Part(node.name, node.incarnation, 0, 0, 0, []) for node in nodes[2:]]
    for node in nodes:
        node.members._liveness.keep_to([n for n in names if n != node.name], sim.now)
        node.members._liveness.merge(claims, sim.now)
        node.state._store.known.take([p for p in parts if p.name != node.name])
    await nodes[0].gossip.minsert([node.address for node in nodes[1:]])
    await sim.converged(timeout=600)
    return nodes


def simulated_scene(count):
    """Return snapshot and ring of a simulated cluster whose last node has died."""
    scene = []

    async def main(sim):
        *nodes, last = await formed(sim, count)
        first, random = nodes[0], Random(0)
        overview = overview_of(first)
        await sim.crash(last.name)
        while first.members.state(last.name) != "dead":
            await trio.sleep(0.1)
        await make_trouble(nodes[1])
        snapshot = await overview.snapshot()
        async with trio.open_nursery() as nursery:
            for node in nodes:
                worker = node.ref(Worker, "worker", at=random.choice(nodes).name)
                payload = bytes(random.randrange(50_000))
                nursery.start_soon(worker.call, Worker.work, payload)
        scene.extend((await overview.snapshot(snapshot), first.ring))
        for node in nodes:
            await sim.crash(node.name, silent=True)  # faster than a shutdown

    simulate(main)
    return scene


class Replay:
    """Stands in for a node and its timeline; shows the snapshots that it is given."""

    def __init__(self, snapshot, ring):
        self.current, self._changed = snapshot, trio.Event()
        node = Mock(ClusterNode, ring=ring, owners=ring.range_next)
        node.name = snapshot.node
        node._runtime = Mock(**{"router.placement.kinds": {}})
        with (
            patch("clusterkit.web.dashboard.routes.Timeline", return_value=self),
            patch("clusterkit.web.application.metrics_page"),
        ):
            self.app = web.app(node, operator_secret=SECRET, public=True)
        self.dashboard = self.app.state.dashboard

    async def snapshot(self, after=None):
        if after is self.current:
            await self._changed.wait()
        return self.current

    def advance(self, **changes):
        self.current = replace(self.current, number=self.current.number + 1, **changes)
        self._changed.set()
        self._changed = trio.Event()


@asynccontextmanager
async def serving(application):
    """Serve an application; yield its URL."""
    async with trio.open_nursery() as nursery:
        yield await nursery.start(web.serve, application, "127.0.0.1:0")
        nursery.cancel_scope.cancel()


@contextmanager
def in_thread(block):
    """Enter an async block in a trio thread; yield its value and a way to call there."""
    with start_blocking_portal("trio") as portal:
        with portal.wrap_async_context_manager(block) as value:
            yield value, portal.call


@contextmanager
def demo():
    """Run `cluster-cli demo --ui`; yield the address and the secret that it prints."""
    command = [sys.executable, "-m", "clusterkit", "demo", "--ui"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            line = next(line for line in process.stdout if line.startswith("Open "))
            yield line.split()[-1], next(process.stdout).split()[-1]
        finally:
            process.terminate()
            rest = process.stdout.read()
    assert (process.returncode, rest.splitlines()[-1]) == (0, "demo: ok")
