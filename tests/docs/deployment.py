"""Three simulated nodes with state files, on which tests deploy the examples."""

import importlib
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.waiting import until

from .checkouts import ROOT

EXAMPLES = ROOT / "docs" / "examples"
HOSTS = ("foo", "bar", "baz")
ROLL, KILL = "rolling restart", "kill"


@contextmanager
def importing_examples():
    """Give a function that imports an example; afterwards forget those modules."""
    with pytest.MonkeyPatch.context() as patch:
        for folder in ("", "agent", "web", "web/batch"):
            patch.syspath_prepend(EXAMPLES / folder)
        patch.setenv("DATABASE", "unused")
        patch.setenv("PYDANTIC_AI_NO_VERSION_CHECK", "1")
        before = {*sys.modules}
        try:
            yield importlib.import_module
        finally:
            for name in {*sys.modules} - before:
                file = getattr(sys.modules[name], "__file__", None)
                if file and Path(file).is_relative_to(EXAMPLES):
                    del sys.modules[name]


class Deployment:
    """The nodes, and the event that they go through: `ROLL` or `KILL`."""

    def __init__(self, sim, event):
        self.sim, self.event = sim, event

    @property
    def node(self):
        """Any running node."""
        return next(iter(self.sim.nodes.values()))

    async def start(self, **options):
        for host in HOSTS:
            seeds = [node.address for node in self.sim.nodes.values()]
            await self.sim.start(host, seeds=seeds, disk=True, **options)
        await self.sim.converged()

    async def host(self, *entities, store="db"):
        await self.start(entities=entities, store=store)

    def entity(self, cls, key="test"):
        """Return a reference whose calls outlast a takeover."""
        return self.node.entity(cls, key).within(60)

    def is_settled(self):
        """Return whether each running node takes exactly the running nodes for alive."""
        nodes = self.sim.nodes
        views = (node.owners("", len(HOSTS)) for node in nodes.values())
        return all({owner.id for owner in view} == {*nodes} for view in views)

    async def disturb(self, first):
        """Kill this host for good, or restart it and then the others.

        The next host stops as soon as all see the restarted one as up.
        """
        if self.event == KILL:
            await self.sim.crash(first)
            return
        for host in sorted(HOSTS, key=lambda host: host != first):
            await self.sim.stop(host)
            await self.sim.restart(host)
            await until(self.is_settled)

    async def disturb_host_of(self, kind, key="test"):
        await self.disturb(self.node.owner(key, kind=kind).id)
