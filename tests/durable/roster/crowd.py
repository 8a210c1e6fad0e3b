"""Many hosts start at once without seeds, split and heal. To print what they ask of the store:

python -m tests.durable.roster.crowd 10 20 40
"""

from __future__ import annotations

import sys
from collections import Counter
from functools import partial, partialmethod

import pytest
import trio

from clusterkit.store.engine import Transaction
from clusterkit.testing import simulate
from clusterkit.testing.store import MemoryEngine
from tests.durable.roster.apps import STORE, Exports
from tests.waiting import eventually

SPLIT = 20
"""Seconds for which two fifths of the hosts are parted from the others."""


class Crowd:
    """Plays that with some hosts.

    Attributes:
        figures: For each phase, its seconds, its requests, and the rows that it has read and
            written. A statement reads the rows that it returns.
        disturbed: The keys on the larger side whose tasks have started again or given up.
    """

    def __init__(self, size, calm):
        self.names, self.calm = [f"h{n:02}" for n in range(size)], calm
        self.figures, self.disturbed, self._counts = {}, set(), Counter()

    def play(self):
        with pytest.MonkeyPatch.context() as patch:
            self._count(patch, MemoryEngine, "run", lambda _: {"requests": 1})
            for name in "execute", "execute_by_index":
                self._count(patch, Transaction, name, lambda rows: {"read": len(rows)})
            simulate(self._run)
        return self

    def _count(self, patch, owner, name, amounts):
        def counted(instance, method, /, *args, **kwargs):
            result = method(instance, *args, **kwargs)
            self._counts.update(amounts(result))
            return result

        patch.setattr(owner, name, partialmethod(counted, getattr(owner, name)))

    async def _run(self, sim):
        app, self._sim, self._before = Exports(grace=600), sim, Counter()
        sim.network.everywhere(delay=0.001)
        async with trio.open_nursery() as nursery:
            for name in self.names:
                nursery.start_soon(partial(sim.start, name, **app.options))
        await eventually(self._is_one_ring, 120)
        self._end_phase("start")
        await trio.sleep(5)
        self._end_phase("settling")
        await trio.sleep(self.calm)
        self._end_phase("calm")
        smaller, node = (
            self.names[: 2 * len(self.names) // 5],
            sim.nodes[self.names[-1]],
        )
        hosts = await app.begin(node, 2 * len(self.names))
        self._end_phase("tasks begin")
        sim.partition(smaller)
        await trio.sleep(SPLIT)
        self._end_phase("split")
        sim.heal()
        await eventually(self._is_one_ring, 120)
        self._end_phase("healing")
        await trio.sleep(3)
        healthy = {key for key, host in hosts.items() if host not in smaller}
        self.figures["tasks"] = {"on the larger side": len(healthy)}
        self.disturbed = healthy & app.restarted()
        for key in sorted(healthy):
            if await app.outcomes(node, [key]) != {"done"}:
                self.disturbed.add(key)

    def _is_one_ring(self):
        return all(
            sum(member.state == "alive" for member in node.members.all())
            == len(self.names)
            for node in self._sim.nodes.values()
        )

    def _end_phase(self, name):
        [(written,)] = self._sim.store(STORE).execute("select total_changes()")
        totals = Counter(self._counts, seconds=self._sim.now, written=written)
        self.figures[name] = {
            what: round(totals[what] - self._before[what], 1)
            for what in ("seconds", "requests", "read", "written")
        }
        self._before = totals


if __name__ == "__main__":
    for size in sys.argv[1:]:
        crowd = Crowd(int(size), calm=60).play()
        lines = [f"  {phase}: {figures}" for phase, figures in crowd.figures.items()]
        print(f"{size} hosts; disturbed: {sorted(crowd.disturbed)}", *lines, sep="\n")  # noqa: T201
