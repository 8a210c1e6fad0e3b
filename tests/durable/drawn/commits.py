"""Follows the rows of a program from commit to commit, and tells the journal of each change."""

from __future__ import annotations

from collections import defaultdict
from functools import cache

from clusterkit.store.tasks.step_rows import parse_id, parse_step

from .programs import node_name

_OURS = "where kind glob 'drawn_*'"
_TASKS = f"select kind, key, id, state from ck_task {_OURS}"
STEPS = f"select kind, key, id, data from ck_answer {_OURS} and id >= 's' and id < 't'"
_STATES = f"select kind, key, version, value from ck_state {_OURS}"
_ALARMS = """select replace(kind, '/tasks', ''), key, cast(name as integer)
from ck_reminder where kind glob 'drawn_*/tasks'"""


class Commits:
    """Writes the entries of commits; see `journal.py`.

    Attributes:
        runs: By the kind and key of an entity, the run that has started there last.
        writers: By the same, the hosts that have committed it, in that order.
    """

    def __init__(self, world):
        self.world, self.runs, self.writers = world, {}, defaultdict(list)
        self._tasks, self._steps, self._states = {}, {}, {}
        self._parse = cache(parse_step)

    def note(self, host):
        """Read the rows after a commit of this host."""
        read = self.world.store.execute
        tasks = {row[:3]: row[3] for row in read(_TASKS)}
        before, self._states = self._states, {r[:2]: r[2:] for r in read(_STATES)}
        asleep = {task[:2] for task, state in self._tasks.items() if state == "parked"}
        for entity, (version, value) in self._states.items():
            old_version, old_value = before.get(entity, (None, None))
            if version != old_version:
                self.writers[entity].append(host)
            if value != old_value:
                self._tell("signalled" if entity in asleep else "changed", entity, host)
        for task in self._tasks | tasks:
            if event := _event(self._tasks.get(task), tasks.get(task)):
                self._tell(event, task[:2], host)
        self._tasks = tasks
        parked = {task for task, state in tasks.items() if state == "parked"}
        alarms = {*read(_ALARMS)}
        in_line = {task for task in parked if task[0].endswith("line")}  # may lack one
        if stray := (alarms - parked) | (parked - alarms - in_line):
            self._tell_once("stray", f"{sorted(stray)} are parked, or have alarms")
        for kind, key, id_, data in read(STEPS):
            task, name, is_open = parse_id(id_)
            if (kind, key, task) not in tasks:
                self._tell_once("stray", f"the step {name} has no task")
            elif not (is_open or "(" in name or name.endswith("/")):  # or a cursor
                self._note_step(node_name(name), self._parse(data), host)

    def _note_step(self, name, step, host):
        if name not in self._steps:
            self._steps[name], run = step, self.world.program.runs_around(name)[0]
            outcome = step.status, step.result.decode(errors="replace")
            self.world.note("stored", run, name, outcome, host=host)
        elif self._steps[name]._replace(notes=step.notes) != step:
            self._tell_once("rewritten", f"{name}: {self._steps[name]} became {step}")

    def _tell(self, event, entity, host):
        if run := self.runs.get(entity):
            self.world.note(event, run, run, host=host)

    def _tell_once(self, event, text):
        if not self.world.journal.all(event):
            self.world.note(event, value=text)


def _event(before, state):
    if state == before:
        return None
    events = {None: "removed", "parked": "parked", "cancelled": "withdrawn"}
    return events.get(state, "woken" if before == "parked" else None)
