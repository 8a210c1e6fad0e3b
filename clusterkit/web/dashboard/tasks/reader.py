"""`TaskReader`: asks the hosts for the groups, timelines and pauses that operators see.

Such a request may read thousands of rows. So all pages share it, no page waits long for
it, and a slow one is repeated less often.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cluster.reserved_names import ENTITIES
from clusterkit.errors import ClusterError
from clusterkit.inspection.sender import ask
from clusterkit.inspection.tasks.groups import urgency
from clusterkit.node.messaging import runtime_of
from clusterkit.web.dashboard.kind_page import REQUESTER, QueryOutcome

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from clusterkit.node.node import ClusterNode
    from clusterkit.web.dashboard.choices import Choices

TIMEOUT: Final = 20.0
"""Seconds for one request."""

PATIENCE: Final = 1.0
"""Seconds of a request after which pages show the answer before it, or none."""

PAUSE_FACTOR: Final = 10
MAX_PAUSE: Final = 15.0
"""The pause after a request as a multiple of its time, and its most seconds."""


@dataclass(slots=True)
class _Read:
    """One request. Until it is `done`, it has the `answer` of the one before."""

    answer: QueryOutcome
    began: float
    expires: float = inf
    done: trio.Event = field(default_factory=trio.Event)


class TaskReader:
    """The recent requests of one node's pages."""

    def __init__(self, node: ClusterNode) -> None:
        self._node = node
        self._reads: dict[str, _Read] = {}

    def __repr__(self) -> str:
        return f"<TaskReader reads={len(self._reads)}>"

    async def answers(
        self, choices: Choices, kinds: Iterable[str]
    ) -> dict[str, QueryOutcome]:
        """Return the `timeline`, or the groups of each `kind/` and perhaps `group_tasks`.

        The page of the cluster also gets `paused_limits`.
        """
        name, reads = f"{choices.entities}/{choices.key}", {}
        if choices.task:
            id_ = int(choices.task)
            parent = [choices.parent, id_, choices.step]
            which: dict[str, Any] = (
                {"parent": parent} if choices.parent else {"id": id_}
            )
            which |= {"last": int(choices.last)} if choices.last else {}
            reads["timeline"] = self._read("timeline", name, which)
        elif choices.group:
            after = [choices.after, int(choices.after_id)] if choices.after_id else None
            page = {"group": choices.group, "after": after}
            reads["group_tasks"] = self._read("group_tasks", name, page)
            reads[name] = self._read("task_groups", name, {})
        elif not (choices.entities and choices.entity):
            names = (f"{kind}/" for kind in kinds if choices.entities in ("", kind))
            reads = {each: self._read("task_groups", each, {}) for each in names}
            if reads and not choices.entities:
                reads["paused_limits"] = self._read("paused_limits", ENTITIES, {})
        for read in reads.values():
            with trio.move_on_at(read.began + PATIENCE):
                await read.done.wait()
        return {each: read.answer for each, read in reads.items()}

    def expire(self) -> None:
        """Let the next page ask again, since tasks or pauses have changed."""
        for read in self._reads.values():
            if read.done.is_set():
                read.expires = min(read.expires, trio.current_time())

    def _read(self, operation: str, name: str, arguments: Any) -> _Read:
        now, key = trio.current_time(), repr((operation, name, arguments))
        self._reads = {
            k: r for k, r in self._reads.items() if now < r.expires + MAX_PAUSE
        }
        read = self._reads.get(key)
        if read is None or read.expires <= now:
            answer = read.answer if read else QueryOutcome(is_pending=True)
            read = self._reads[key] = _Read(answer, now)
            runtime_of(self._node).spawn(self._fill, read, operation, name, arguments)
        return read

    async def _fill(
        self, read: _Read, operation: str, name: str, arguments: Any
    ) -> None:
        action = "show" if operation == "timeline" else "tasks"
        try:
            what = runtime_of(self._node), operation, name, arguments
            value = await ask(
                *what, requester=REQUESTER, action=action, timeout=TIMEOUT
            )
            read.answer = QueryOutcome(value)
        except ClusterError as error:
            read.answer = QueryOutcome(error=error)
        now = trio.current_time()
        read.expires = now + min(PAUSE_FACTOR * (now - read.began), MAX_PAUSE)
        read.done.set()


def chosen_groups(answers: Mapping[str, QueryOutcome], choices: Choices) -> list[Any]:
    """Return the groups of all kinds that a page shows: failing, slow, failed, the others."""
    rows = [
        row
        for name, answer in answers.items()
        if name.endswith("/") and answer.value
        for row in answer.value["rows"]
        if choices.group in ("", row["group"])
        and choices.matches(*(text for text in row.values() if isinstance(text, str)))
    ]
    return sorted(rows, key=urgency)
