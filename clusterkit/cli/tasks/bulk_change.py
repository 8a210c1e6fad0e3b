"""Retries or cancels many tasks.

It lists them first, so it leaves alone a task that a hook starts in reaction. Then it names
them to the node in batches, and the node skips those that have left the group. A cancel then
fails, since those go on.
"""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cli.entity import question
from clusterkit.cli.output.listings import DONE
from clusterkit.cli.output.printer import Failure
from clusterkit.cli.output.progress_line import ProgressLine
from clusterkit.cli.tasks.pages import TaskPages
from clusterkit.errors import ClusterError, ConfigError, Rejected
from clusterkit.inspection.tasks import groups as lists
from clusterkit.inspection.tasks.groups import BATCH
from clusterkit.text.tasks import current_step, is_in_line

if TYPE_CHECKING:
    from clusterkit.cli.output.printer import Output
    from clusterkit.cli.tasks.pages import Ask

PATIENCE: Final = 60.0
PAUSE: Final = 0.5
"""Seconds without progress after which it gives up, and between two tries."""

MOST_NAMED: Final = 20
"""Entities whose failure it prints."""

_PASSING: Final = "active", "waits_for"
"""The filters that a failing task enters and leaves with each try."""

_TRANSIENT: Final = {
    "timeout",
    "nodedown",
    "nonode",
    "moved",
    "busy",
    "down",
    "not_saved",
    "store_down",
}


def skip_question(task: dict[str, Any]) -> str:
    """Return the question before the cancel of a listed saga that undoes."""
    if final := task["undo"]["final"]:
        return f"give up the final step {final!r}, which may have acted?"
    name = (current_step(task) or {}).get("name", "")
    if name.startswith("(undo) "):
        return f"skip {name!r} for good, and leave its step in effect?"
    return "skip the current undo, or the steps after a final step, for good?"


class BulkChange:
    """One `tasks retry` or `tasks cancel` of a group, a kind or an entity."""

    def __init__(self, ask: Ask, values: dict[str, Any], output: Output) -> None:
        self._send = ask
        self._values = values
        self._output = output
        self._kind = values.get("of", "").partition("/")[0]
        self._left: list[tuple[str, int]] = []
        self._in_line: list[tuple[str, int]] = []
        self._found: set[tuple[str, int]] = set()
        self._undoing: list[dict[str, Any]] = []
        self._changed = 0
        self._errors: list[tuple[str, str]] = []  # a key and a text for each task
        self._pages = TaskPages(self._ask, values)

    async def find(self) -> bool:
        """List the tasks; return whether there are any."""
        action, group = self._values["action"], self._values.get("group")
        source = lists.FAILING if action == "retry" else lists.WAITING
        if group is not None:
            lists.check_action(action, group)
            source = lists.list_of(group)
        sources = lists.lists_with(source) if group else (source,)
        # The first list comes again, for a task that has gone back to it meanwhile.
        for each in sources + sources[:-1]:
            await self._pages.read(each, self._add)
        if group and source == lists.FAILING:
            await self._note_filtered()
        if self._undoing and not group:
            self._output.note(
                f"sagas that undo, and are left alone: {len(self._undoing)}"
            )
        self._left[:0] = self._in_line  # or they would begin when their heads end
        return bool(self._left)

    async def confirm(self) -> None:
        """Ask before a cancel of the listed tasks, since a group can grow after it was shown.

        Raises:
            Declined: The user does not agree.
        """
        values, count = self._values, len(self._left)
        must_ask = values["action"] == "cancel" and count and not values.get("yes")
        if must_ask and question.has_terminal():
            tasks = "1 task" if count == 1 else f"{count:,} tasks"
            text = f"Cancel {tasks} of {values.get('of') or self._kind}?"
            if self._undoing and values.get("group"):
                text = f"{tasks} of {self._kind}: {skip_question(self._undoing[0])}"
            if not await question.agrees(text):
                raise question.Declined("nothing is changed")

    async def run(self) -> dict[str, Any]:
        """Change the tasks that `find` has listed, and return the command's result.

        Raises:
            ConfigError: The group is empty.
            Rejected: Not all tasks were changed.
        """
        action, group = self._values["action"], self._values.get("group")
        total = len(self._left)
        problems = [
            f"some of {each['kind']} are left out: {each['error']}"
            for each in self._pages.refused
            if self._kind in ("", each["kind"])
        ]
        if group and group[0] == lists.ACTIVE:
            problems += [
                f"{host} has not said what runs there"
                for host in sorted(self._pages.unanswered)
            ]
        if group and not total and not problems:
            raise ConfigError(
                f"no task is in {group} now; `tasks groups` lists the groups"
            )
        try:
            with closing(ProgressLine()) as line:
                await self._change_all(line)
        except ClusterError as error:
            cause = Failure.of(error).message
            problems.append(
                f"{len(self._left)} are left, so repeat the command: {cause}"
            )
        if errors := self._errors:
            problems.insert(0, f"{len(errors)} not, the first because {errors[0][1]}")
            for key, text in [*dict(errors).items()][1:MOST_NAMED]:
                self._output.note(f"{self._kind}/{key}: {text}")
        if problems:
            done = f"tasks that are {DONE[action]}: {self._changed}"
            raise Rejected("; ".join([done, *problems]))
        if total > self._changed:
            self._output.note(
                f"tasks that had moved on meanwhile: {total - self._changed}"
            )
        return {"action": action, "changed": self._changed}

    def _add(self, tasks: list[dict[str, Any]]) -> None:
        for task in tasks:
            self._kind, place = task["kind"], (task["key"], task["id"])
            if place not in self._found:
                self._found.add(place)
                if task.get("undo") and self._values["action"] == "cancel":
                    self._undoing.append(task)
                    if "group" not in self._values:
                        continue
                (self._in_line if is_in_line(task) else self._left).append(place)

    async def _note_filtered(self) -> None:
        """Tell of the tasks that a try or a pause may have taken out of the filter."""
        wide = {k: v for k, v in self._values.items() if k not in _PASSING}
        tasks: list[dict[str, Any]] = []
        if wide != self._values:
            await TaskPages(self._ask, wide).read(lists.FAILING, tasks.extend)
        if others := {(task["key"], task["id"]) for task in tasks} - self._found:
            self._output.note(
                f"tasks of the group that --active or --waits-for leaves out now: {len(others)}"
            )

    async def _change_all(self, line: ProgressLine) -> None:
        """The tasks of an entity that does not answer go to the end of the queue."""
        values, left, total = self._values, self._left, len(self._left)
        request = {
            "action": values["action"],
            "among": values.get("of") or self._kind,
            "group": values.get("group"),
        }
        late: dict[str, str] = {}
        deadline = trio.current_time() + PATIENCE
        while left and (left[0][0] not in late or trio.current_time() < deadline):
            line.show_bar(
                total - len(left), total, ", waiting for a host" * (left[0][0] in late)
            )
            batch = left[:BATCH]
            done = await self._ask(request | {"tasks": batch})
            self._changed += done["changed"]
            del left[:BATCH]
            again = [each for each in done["failures"] if each["code"] in _TRANSIENT]
            self._errors += [
                (f["key"], f["error"]) for f in done["failures"] if f not in again
            ]
            if again:
                late |= (keys := {each["key"]: each["error"] for each in again})
                left += [(each["key"], each["id"]) for each in again]
                left[:] = [t for t in left if t[0] not in keys] + [
                    t for t in left if t[0] in keys
                ]
            if len(again) < len(batch):
                deadline = trio.current_time() + PATIENCE
            else:
                await trio.sleep(PAUSE)
        self._errors += [(key, late[key]) for key, _ in left]

    async def _ask(self, request: dict[str, Any]) -> Any:
        """Repeat a request while the node, a host or the store does not answer."""
        deadline = trio.current_time() + PATIENCE
        while True:
            try:
                return await self._send(request)
            except ClusterError as error:
                if error.code not in _TRANSIENT or trio.current_time() > deadline:
                    raise
            await trio.sleep(PAUSE)
