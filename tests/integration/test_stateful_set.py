"""The StatefulSet of kubernetes.md in virtual time, as Kubernetes runs it.

A web process calls entities all the while. `test_guides.py` has real processes.
"""

from __future__ import annotations

import shutil
from collections import Counter
from contextlib import asynccontextmanager
from itertools import count
from math import inf

import pytest
import trio

from clusterkit import DurableEntity, Entity, TaskRun, call, create_client, saga
from clusterkit.cli.parsing.parser import parse
from clusterkit.cli.run.foreground import create_options
from clusterkit.cli.run.settings import run_settings
from clusterkit.discovery.dns import Dns
from clusterkit.names import Address
from clusterkit.net.host_lookup import LookupFailed
from clusterkit.testing.sim import simulate

from .guide_pages import KEPT, PAGES, Manifest, cookie_steps, with_dns

PODS = ("nodes-0", "nodes-1", "nodes-2")
OLD, NEW = "mN3v+1u8" * 5 + "oYk2", "Jp6f/e1i" * 5 + "Kc8W"
EIGHT_DAYS = 8 * 86_400


class Cart(DurableEntity[int], kind="cart"):
    @call
    def add(self) -> int:
        self.state += 1
        return self.state


class Order(DurableEntity[int], kind="order"):
    """Its saga lets the pods find each other in the store."""

    @saga
    async def checkout(self, run: TaskRun) -> None:
        pass


class Limiter(Entity, kind="limiter"):
    @call
    def add(self) -> None:
        pass


@pytest.fixture
def kubernetes(tmp_path, monkeypatch):
    """Return a function that runs a simulation, and passes it a `StatefulSet`."""
    (tmp_path / "app").mkdir()
    shutil.copy(PAGES.parent / "examples/counter.py", tmp_path / "app")
    monkeypatch.syspath_prepend(tmp_path)

    def run(main, seed, **options):
        async def deployed(sim):
            pods = StatefulSet(sim, **options)
            monkeypatch.setattr(Dns, "_resolve", pods.resolve_service)
            monkeypatch.setattr(sim.network, "owner", pods.owner)
            for pod in PODS:
                await pods.start(pod)
            await trio.sleep(KEPT + 15)  # until discovery has asked again
            await main(pods)

        simulate(deployed, seed=seed)

    return run


class StatefulSet:
    """The pods, their Secret, and a name server that repeats each answer.

    Args:
        sim: The simulation.
        gap: Seconds between the end of a pod and the start of the next.
        variables: Further variables of each pod.
        has_tasks: Whether the pods meet through the store. Otherwise they use DNS.
    """

    def __init__(self, sim, gap=5.0, variables=None, *, has_tasks=False):
        self.sim = sim
        self.manifest = Manifest("" if has_tasks else with_dns())
        self._entities = [Cart, Limiter, *[Order] * has_tasks]
        self.cookie = OLD
        self.slowest = 0.0
        self._gap, self._variables = gap, variables or {}
        self._unused = map("10.0.0.{}".format, count(1))
        self._addresses = {}
        self._kept = {}
        self._owner = sim.network.owner
        self._totals = Counter()

    def _look_up(self, name):
        came, found = self._kept.get(name, (-inf, []))
        if trio.current_time() - came >= KEPT:
            pods = self._addresses.items()
            found = [at for pod, at in pods if name in ("nodes", f"{pod}.nodes")]
            self._kept[name] = (trio.current_time(), found)
        return found

    async def resolve_service(self):
        if not (found := self._look_up("nodes")):
            raise LookupFailed("nodes is not known")
        return [Address(host, 7022) for host in found]

    def owner(self, address):
        if not address.endswith(".nodes"):
            return self._owner(address)
        found = self._look_up(address)
        return self._owner(found[0]) if found else "that DNS knows"

    async def start(self, pod):
        """Start a pod at a new address, and wait until its readiness probe passes."""
        address = self._addresses[pod] = next(self._unused)
        self.sim.network.move(pod, address)
        secrets = {"cookie": self.cookie, "operator": "m" * 32, "store": "db"}
        environ = self.manifest.environment(pod, address, secrets) | self._variables
        del environ["CLUSTERKIT_ENTITIES"]
        words = self.manifest.command[1:]
        settings = run_settings(parse(words).values, pytest.fail, environ)
        options = create_options(settings, None, None)
        del options["host"]  # it means the simulated machine to `start`
        options["advertise"] = options.get("advertise") or address  # its default route
        options |= {"entities": self._entities, "store": "db"}
        node = await self.sim.start(**options)
        await trio.sleep(self.sim.rng.uniform(0, self.manifest.readiness_period))
        with trio.fail_after(120):
            while not node.is_ready:
                await trio.sleep(self.manifest.readiness_period)

    async def stop(self, pod):
        """End a pod. Its address falls silent, and its name becomes unknown."""
        if self.sim.rng.random() < 0.5:  # the worst time for a name server to ask
            self._kept.clear()
            for name in ("nodes", *(f"{each}.nodes" for each in PODS)):
                self._look_up(name)
        with trio.fail_after(self.manifest.grace_period):
            await self.sim.stop(pod)
        self.sim.network.move(pod, f"no address of {pod}")
        del self._addresses[pod]

    async def roll(self):
        for pod in reversed(PODS):
            await self.stop(pod)
            await trio.sleep(self._gap)
            await self.start(pod)

    @asynccontextmanager
    async def web_process(self):
        """Call entities during the block. No call may fail, or count twice."""
        options = {"cookie": self.cookie, "platform": self.sim.platform("web")}
        is_over = False

        async def load(client, key):
            while not is_over:
                began = trio.current_time()
                self._totals[key] += 1
                assert (
                    await client.entity(Cart, key).call(Cart.add) == self._totals[key]
                )
                await client.entity(Limiter, key).call(Limiter.add)
                self.slowest = max(self.slowest, trio.current_time() - began)
                await trio.sleep(1)

        async with (
            create_client("web", nodes=self.manifest.nodes, **options) as client,
            trio.open_nursery() as nursery,
        ):
            for key in range(6):
                nursery.start_soon(load, client, key)
            await trio.sleep(1)
            yield
            is_over = True

    def check_whole(self, pods=PODS):
        for node in self.sim.nodes.values():
            assert (
                sorted(node.ring.weights()) == sorted(node.members.alive()) == [*pods]
            )


@pytest.mark.parametrize(
    "form",
    [
        {"gap": 5.0},
        {"gap": 0.0},
        {"gap": 40.0},
        {"gap": 1.0, "variables": {"CLUSTERKIT_ON_EXIT": "leave"}},
        {"gap": 5.0, "has_tasks": True},
        {"gap": 0.0, "has_tasks": True},
        {"gap": 1.0, "has_tasks": True, "variables": {"CLUSTERKIT_ON_EXIT": "leave"}},
    ],
    ids=["usual", "fast", "slow", "leave", "store", "store-fast", "store-leave"],
)
def test_a_rollout_costs_callers_only_a_pause(kubernetes, form, sim_seed):
    async def main(pods):
        async with pods.web_process():
            await pods.roll()
            await trio.sleep(KEPT)
        pods.check_whole()
        assert pods.slowest < 2

    kubernetes(main, sim_seed, **form)


@pytest.mark.parametrize("form", ["of the page", "of a file"])
def test_rollouts_rotate_the_cookie_in_the_secret(kubernetes, form, sim_seed):
    steps = [f"{OLD}\n{NEW}\n", f"{NEW}\n{OLD}\n", f"{NEW}\n"]
    if form == "of the page":
        steps = cookie_steps(OLD, NEW)

    async def main(pods):
        for step in steps:
            pods.cookie = step
            async with pods.web_process():
                await pods.roll()
                pods.check_whole()
                await trio.sleep(KEPT)
        for node in pods.sim.nodes.values():
            assert OLD.encode() not in node.kernel.cookies
        assert pods.slowest < 2

    kubernetes(main, sim_seed)


@pytest.mark.parametrize("was_removed", [True, False])
def test_a_pod_returns_with_its_volume_after_eight_days(
    kubernetes, was_removed, sim_seed, caplog
):
    """Its state file lists nodes-3, whose removal the others have forgotten."""

    async def main(pods):
        first = pods.sim.nodes["nodes-0"]
        await pods.start("nodes-3")
        await trio.sleep(KEPT)
        pods.check_whole([*PODS, "nodes-3"])
        for pod in ("nodes-3", "nodes-2"):
            await pods.stop(pod)
        await first.gossip.mremove(["nodes-3", *["nodes-2"] * was_removed])
        await pods.sim.skip(EIGHT_DAYS)
        await trio.sleep(KEPT)
        async with pods.web_process():
            await pods.start("nodes-2")
            await trio.sleep(KEPT)
        pods.check_whole()

    kubernetes(main, sim_seed)
    assert caplog.text.count("state_file_outdated") == 1
