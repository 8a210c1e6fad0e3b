"""The person on call, who reads `tasks --failed`, and does what the error of each stop asks for."""

from __future__ import annotations

import re
from contextlib import suppress
from functools import partial

import trio

from clusterkit.errors import ClusterError
from clusterkit.inspection.tasks.listing import select
from clusterkit.inspection.tasks.queries import TaskFilter
from clusterkit.sagas import repairs

RULES = {
    "argument": "the step has changed",
    "price": "ArgumentsChanged",
    "function": "lacks the undo",
    "child": "is a child whose final step",
    "tail": "follows a final step",
    "cycle": "reentrant=True",
    "timer": "has a timer of",
}
"""How the error of each rule is recognized."""

HOLDS = ("argument", "price", "cycle")
"""The rules that wait for `tasks retry`. The others wait for corrected code."""


def rule_in(text):
    return next((rule for rule, sign in RULES.items() if sign in text), None)


class OnCall:
    """Notes each stop in the journal, corrects the code, and retries what is held."""

    def __init__(self, world):
        self.world, self.journal = world, world.journal

    async def look(self):
        for host in self.world.hosts()[:1]:
            with suppress(ClusterError), trio.move_on_after(5):
                read = host.store.database().read_in_background
                which = TaskFilter(None, None, only_failed=True)
                for task in await read(partial(select, which, ("", "", 0), 100, str)):
                    await self._treat(host, task)

    async def _treat(self, host, task):
        held = set()
        for step in filter(None, [task["step"], *task.get("also_failing", ())]):
            rule = rule_in(text := str(step["error"]))
            if rule is None or (rule in HOLDS and step["state"] != "held"):
                continue
            run, name = self._place(task, step, rule, text)
            if rule in HOLDS or name not in self.world.corrected[rule]:
                self.world.corrected[rule].add(name)
                self.world.note("stopped", run, name, rule)
            if rule in HOLDS:
                held.add(run)
        for run in held:
            self.world.note("retry", run, run)
            entity = f"{task['kind']}/{task['key']}"
            await repairs.request(host._runtime, entity, "retry", task["id"], 5)

    def _place(self, task, step, rule, text):
        """Return the run and the node that a stop is about."""
        if rule == "timer":
            return task["key"], task["key"]
        where = text if rule in ("tail", "child") else step["name"]
        name = re.search(r"\d+\.body[\w.]*", where)[0]
        return self.world.program.runs_around(name)[0], name
