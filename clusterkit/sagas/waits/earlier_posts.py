"""`EarlierPosts`: makes a deadline wait for the posts that were written before it.

Such a post may make a condition true, or carry the outcome of a child. So while a run
awaits an `until` or a child, the store is checked for earlier posts before a deadline
expires. A post that is being retried or is held delays the deadline. A post that is set
aside (dead-lettered) does not.

    due ──► read ──► no earlier post ──► the mailbox ──► the deadline passes
             ▲  │
             └──┘ after a pause

The deadline goes through the entity's mailbox, so that it expires only after the conditions
that the last post has woken are checked.
"""

from __future__ import annotations

import shlex
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.clock import SECOND
from clusterkit.durable.posts.reads import HAS_FAILED
from clusterkit.errors import StoreError
from clusterkit.runtime.faults import describe
from clusterkit.store.state.statements import LoadSubquery
from clusterkit.store.tasks.step_rows import NEVER

if TYPE_CHECKING:
    from collections.abc import Callable, Container

    from clusterkit.sagas.steps.commits import StepCommits
    from clusterkit.store.tasks.step_rows import Step

SHORTEST_PAUSE: Final = 0.25
LONGEST_PAUSE: Final = 60.0
"""Bounds for the seconds between two reads. Within them, the pause is an eighth of the time
by which the deadline is overdue."""

WARN_AFTER: Final = 60.0
"""Once a deadline is overdue by this many seconds, `deadline_waits` is logged (throttled)."""

_POSTED: Final = "posted from ck_post where kind = wanted.kind and key = wanted.key"
OLDEST_POSTS: Final = LoadSubquery(
    {"posted": int},
    f"""select * from (select {_POSTED} and due = 0 order by id limit 1) as fresh union all
    select * from (select {_POSTED} and {HAS_FAILED} order by posted limit 1) as failed""",  # noqa: S608
)
"""Selects when an entity's oldest new post was written, and when its oldest failed post
was."""


class EarlierPosts:
    """Postpones the deadlines of one run, and then lets them expire in order.

    Args:
        waiting: The steps and waits that have started waiting.

    Attributes:
        is_used: Whether the run has reached an `until` or a child.
    """

    def __init__(self, commits: StepCommits, waiting: Container[str]) -> None:
        self.is_used = False
        self._tasks, self._record = commits.tasks, commits.record
        self._waiting = waiting
        self._awaiting_posts: set[str] = set()  # the open waits that a post can end
        self._postponed: dict[str, tuple[int, Callable[[], None]]] = {}
        self._passed: set[str] = set()
        self._next_read = 0  # the store's time; 0 if no read is planned or under way

    def __repr__(self) -> str:
        return f"<EarlierPosts postponed={len(self._postponed)}>"

    def add_receiver(self, name: str) -> None:
        """Record that an `until` or a child begins."""
        self.is_used = True
        self._awaiting_posts.add(name)

    def leave(self, name: str) -> None:
        """Record that a step or wait has ended."""
        self._awaiting_posts.discard(name)
        self._passed.discard(name)
        self._postponed.pop(name, None)

    def delays(self, name: str, step: Step) -> bool:
        """Return whether a due deadline must wait for earlier posts. A duration of 0 never does."""
        return name in self._postponed or (
            bool(self._awaiting_posts)
            and name not in self._passed
            and step.deadline != step.began
        )

    def postpone(self, name: str, step: Step, resume: Callable[[], None]) -> None:
        """Call a function once no post from before a step's deadline is left."""
        self._postponed[name] = step.deadline, resume
        if not self._next_read:
            self._read_after(0)

    def next_read(self, name: str) -> int:
        """Return the earliest time at which a postponed deadline can expire; 0 if not postponed."""
        return self._next_read if name in self._postponed else 0

    def _read_after(self, pause: float) -> None:
        activation = self._tasks.activation
        self._next_read = activation.durables.tables.now() + round(pause * SECOND)
        read = partial(activation.runtime.spawn, self._read)
        self._tasks.recovery.timers.start(self, pause, read)

    async def _read(self) -> None:
        activation, due = self._tasks.activation, self._postponed.copy()
        tables, first = activation.durables.tables, NEVER
        if due and self._awaiting_posts:
            try:
                rows = await tables.read(
                    OLDEST_POSTS, activation.kind.name, activation.key
                )
            except StoreError as error:
                self._tasks.recovery.report("tasks_not_read", error=describe(error))
                self._read_after(SHORTEST_PAUSE)
                return
            first = min((posted for (posted,) in rows), default=NEVER)
        free = sorted((end, name) for name, (end, _) in due.items() if end < first)
        if free:
            activation.queue_callback(partial(self._release, free, due), "deadline")
        else:
            self._read_again(due)

    async def _release(self, free: list[tuple[int, str]], read: Container[str]) -> None:
        if self._has_unchecked_condition():
            self._read_after(SHORTEST_PAUSE)
            return
        for _, name in free:
            if postponed := self._postponed.pop(name, None):
                self._passed.add(name)
                postponed[1]()
        self._read_again(read)

    def _has_unchecked_condition(self) -> bool:
        """Return whether a stored `until` has not yet checked its condition in this run."""
        steps = self._record.open_steps
        return any(
            name in steps and steps[name].verb == "until" and name not in self._waiting
            for name in self._awaiting_posts
        )

    def _read_again(self, read: Container[str]) -> None:
        """Schedule the next read, if any deadline is still postponed.

        `read` has the names of the steps whose deadlines the previous read covered.
        """
        activation = self._tasks.activation
        if ends := [end for name, (end, _) in self._postponed.items() if name in read]:
            activation.wake_for_posts()
            delay = (activation.durables.tables.now() - min(ends)) / SECOND
            if delay >= WARN_AFTER:
                remedy = f"an earlier post may meet it; see `posts --of {shlex.quote(activation.name)}`"
                self._tasks.report_task("deadline_waits", self._record, remedy=remedy)
            self._read_after(min(max(delay / 8, SHORTEST_PAUSE), LONGEST_PAUSE))
        elif self._postponed:
            self._read_after(0)
        else:
            self._next_read = 0
