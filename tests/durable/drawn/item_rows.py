"""Follows the rows of the items of `run.each` from commit to commit."""

from __future__ import annotations

from collections import defaultdict

from clusterkit.store.tasks.step_rows import parse_id

from .commits import STEPS
from .programs import node_name


class ItemRows:
    """Writes the entries `forgotten` and `crowded`; see `journal.py`."""

    def __init__(self, world):
        self.world, self.program = world, world.program
        self._is_needed = any(n.form == "each" for n in self.program.nodes.values())
        self._stored = {}  # the task of each item that has a finished step

    def note(self, host):
        """Read the rows after a commit of this host."""
        if not self._is_needed:
            return
        tasks, windows = set(), defaultdict(set)
        for kind, key, id_, _ in self.world.store.execute(STEPS):
            number, name, is_open = parse_id(id_)
            tasks.add(task := (kind, key, number))
            for item in (items := self._items_around(name)):
                windows[item.rpartition(".")[0]].add(item)
            if items and not is_open:
                self._stored[items[0]] = task
        for item, task in [*self._stored.items()]:
            if item not in windows[item.rpartition(".")[0]]:
                del self._stored[item]
                if task in tasks:
                    self._tell("forgotten", item, None, host)
        for each, items in windows.items():
            if len(items) > self.program.node(each).window:
                self._tell("crowded", each, sorted(items), host)

    def _items_around(self, stored):
        if "/" not in stored or stored.startswith("("):
            return []
        blocks = self.program.blocks_within_run(node_name(stored))
        return [block for block in blocks if self.program.node(block).form == "item"]

    def _tell(self, event, name, value, host):
        run = self.program.runs_around(name)[0]
        self.world.note(event, run, name, value, host=host)
