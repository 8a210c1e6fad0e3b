"""Measure the CPU time that open dashboards cost the nodes of a cluster.

    python -m tests.bench.dashboard [--nodes 100] [--seconds 60]

The nodes are real and their network is simulated. The CPU time of each node's tasks is
divided by the virtual time. That includes gathering, rendering and compression, but
neither the kernel's sockets nor the HTTP server.
"""

import argparse
import gc
from collections import Counter
from statistics import mean
from time import thread_time

import trio

from clusterkit import Config, web
from clusterkit.node.overview.overview import overview_of
from clusterkit.testing import simulate
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.fronts.web.dashboard.clusters import Worker, formed

ACTORS = 10
"""Actors on each node, besides a supervisor and its child."""


class Meter(trio.abc.Instrument):
    """Adds up CPU time by node, given the node of each root task."""

    def __init__(self, roots):
        self.roots, self.spent, self.began = roots, Counter(), thread_time()

    def task_spawned(self, task):
        self.roots[task] = self.node_of(task)

    def before_task_step(self, task):
        self.began = thread_time()

    def after_task_step(self, task):
        spent = thread_time() - self.began
        self.spent[self.node_of(task)] += spent

    def node_of(self, task):
        while task not in self.roots and task.parent_nursery:
            task = task.parent_nursery.parent_task
        return self.roots.get(task)


async def open_page(application):
    """Do what a browser does: fetch a picture at each event."""

    async def get(path, send):
        scope = {"type": "http", "method": "GET", "path": path, "query_string": b""}
        scope["headers"] = [(b"accept-encoding", b"gzip")]
        await application(scope, trio.sleep_forever, send)

    async def check(message):
        assert message.get("status", 200) == 200

    while True:
        await get("/ui/events", lambda _: get("/ui/picture", check))


async def measure(sim, application, pages, seconds):
    """Return the share of a core that each node uses; the serving node comes first."""
    roots = {process.task: host for host, process in sim._processes.items()}
    roots[trio.lowlevel.current_task()] = next(iter(sim.nodes))
    async with trio.open_nursery() as nursery:
        for _ in range(pages):
            nursery.start_soon(open_page, application)
        await trio.sleep(20)  # links open or close
        gc.collect()
        gc.freeze()  # or one node would pay for searching the objects of all
        trio.lowlevel.add_instrument(meter := Meter(roots))
        await trio.sleep(seconds)
        trio.lowlevel.remove_instrument(meter)
        nursery.cancel_scope.cancel()
    return [meter.spent[name] / seconds for name in sim.nodes]


async def compare(sim, count, seconds):
    nodes = await formed(sim, count)
    for node in nodes:
        for number in range(ACTORS):
            await node.start(f"worker{number}", Worker)
    await trio.sleep(1.5 * Config().idle_close)  # links of the start are closed
    application = web.app(nodes[0])
    idle = await measure(sim, application, 0, seconds)
    print(f"{count} nodes; without a page each uses {mean(idle):.2%} of a core")
    print(
        "| open pages | serving node | others, mean | others, most |\n|---|---|---|---|"
    )
    for pages in (1, 50):
        used = await measure(sim, application, pages, seconds)
        own, *others = (now - before for now, before in zip(used, idle, strict=True))
        print(f"| {pages} | {own:+.2%} | {mean(others):+.2%} | {max(others):+.2%} |")
    print(f"a picture every {(await overview_of(nodes[0]).snapshot()).interval:g} s")
    for node in nodes:
        await sim.crash(node.name, silent=True)  # faster than a shutdown


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--seconds", type=float, default=60)
    given = parser.parse_args()
    compiled_templates()  # that needs a thread otherwise
    simulate(lambda sim: compare(sim, given.nodes, given.seconds))
