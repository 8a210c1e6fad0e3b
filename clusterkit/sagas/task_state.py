"""The state of a task and of its steps, in the words that operators see.

`lifecycle` has the states that a host uses internally. An operator also wants to know what
a task is waiting for. This module derives that from the task's record, its stored steps,
and the running tries that its host reports. It does no I/O.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.errors import DecodeError
from clusterkit.sagas.lifecycle import ASK, HURRY, RUNNING
from clusterkit.store.tasks import step_rows as rows
from clusterkit.store.tasks.cursor_rows import ItemCounts, cursor_of
from clusterkit.store.tasks.record_rows import (
    PARKED,
)
from clusterkit.text.tasks import FAILING_STATES

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from clusterkit.store.engine import Row

_URGENCY: Final = {state: n for n, state in enumerate(("running", *FAILING_STATES), 1)}


class LiveRun(NamedTuple):
    """What a host says about a task that it works on.

    Attributes:
        node: The host.
        age: The seconds since the run has begun.
        tries: The running tries, oldest first. Each has the step's name, the name of its
            `TaskRun` method (such as `update`), the try's age, the number of earlier
            failures, and `Step.began`.
    """

    node: str
    age: float
    tries: Sequence[tuple[str, str, float, int, int]]


class SeenStep(NamedTuple):
    """A step as operators see it.

    `header` is None if the step's row is damaged. `age` is set only while a try is running.
    `child_state` is set only if the step's child is known to be failing.
    """

    name: str
    is_open: bool
    header: rows.Step | None
    age: float | None = None
    child_state: str | None = None

    @property
    def cursor(self) -> ItemCounts | None:
        """How far it has come, if it is a call of `run.each`."""
        return cursor_of(self.header) if self.header else None

    @property
    def place(self) -> str:
        """Its name; for the step `STUCK`, the prefix of the item that has the bug, or ""."""
        if self.name != rows.STUCK:
            return self.name
        return (self.header and self.header.notes.step) or ""

    @property
    def state(self) -> str:
        """Its state as operators see it."""
        if self.header is None:
            return "damaged"
        if self.age is not None:
            return "running"
        if self.header.status == rows.OPEN:
            if self.name == rows.STUCK:
                return "stuck"
            if self.header.is_held:
                return "held"
            return "retrying" if self.header.is_retried else "waiting"
        is_skipped = self.header.notes.skipped and self.header.status == rows.DONE
        return "skipped" if is_skipped else self.header.status.replace(" ", "_")

    @property
    def urgency(self) -> int:
        """The rank of its state, if the step is running or failing; otherwise 0."""
        return _URGENCY.get(self.state, 0)

    @property
    def failure(self) -> int:
        """The place, from 1, of its own or its child's state in `FAILING_STATES`; otherwise 0.

        A failing step still counts as retrying while its next try runs.
        """
        if self.age is not None:
            return int(bool(self.header and self.header.is_retried))
        return max(self.urgency, _URGENCY.get(self.child_state or "", 1), 1) - 1

    @property
    def order(self) -> tuple[int, str]:
        """A key that sorts steps by their beginning."""
        return self.header.began if self.header else 0, self.name


def needs_decision(step: rows.Step) -> bool:
    """Return whether a retry of a held step accepts a risk that only an operator can judge.

    That is so for a deadlock, and for an undo whose step has had different values.
    """
    return (
        step.is_failing
        and step.is_held
        and bool(step.notes.child or step.notes.changed)
    )


def state_of(stored: str, steps: Sequence[SeenStep], *, has_begun: bool) -> str:
    """Return the state of a task. Its most urgent step decides, unless the task is ending.

    Args:
        stored: The column `state` of its record.
        steps: Its steps, from `seen_steps`. The finished ones make no difference.
        has_begun: Whether it has an unfinished attempt, or a host works on it.
    """
    states = {step.state for step in steps if not step.cursor}
    if any(step.age is not None and step.failure for step in steps):
        states.add("retrying")
    if stored not in (RUNNING, PARKED) and "stuck" not in states:
        return stored.replace(" ", "_")
    if urgent := states & _URGENCY.keys():
        return max(urgent, key=_URGENCY.__getitem__)
    if stored == PARKED or "waiting" in states:
        return "waiting"
    return "running" if has_begun else "queued"


def seen_steps(
    found: Sequence[Row],
    run: LiveRun | None = None,
    *,
    undoes: bool = False,
    with_cancelled: bool = False,
) -> list[SeenStep]:
    """Return a task's stored steps, together with the steps that are running now.

    With `undoes`, a cancelled child is shown as open, because the saga still waits for it.
    """
    steps: dict[str, SeenStep] = {}
    for id_, data in found:
        (_, name, is_open), header = rows.parse_id(id_), None
        with suppress(DecodeError):  # it is listed as damaged
            header = rows.parse_step(data)
        if header is not None and is_open and _is_awaited(header, undoes=undoes):
            header = header._replace(status=rows.OPEN)
        if header is not None and header.verb == "end":  # the saga's own outcome
            continue
        if header is not None and header.status == rows.CANCELLED:
            if (with_cancelled and name != rows.STUCK) or cursor_of(header):
                steps.setdefault(name, SeenStep(name, is_open=False, header=header))
        elif is_open or name not in steps:
            steps[name] = SeenStep(name, is_open, header)
    for name, verb, age, failures, began in run.tries if run else ():
        header = steps[name].header if name in steps else None
        header = header or rows.Step(rows.OPEN, verb, began, tries=failures)
        # Ignore the try if the stored step shows that it has ended since the host's report.
        if header.is_open and header.tries <= failures:
            steps[name] = SeenStep(name, is_open=True, header=header, age=age)
    return without_commits(_reopened(steps))


def _reopened(steps: dict[str, SeenStep]) -> Iterator[SeenStep]:
    """Yield the steps. A call of `run.each` that its item's bug has interrupted is still open."""
    item = steps[rows.STUCK].place if rows.STUCK in steps else ""
    for step in steps.values():
        if step.header and step.cursor and item.startswith(step.name):
            header = step.header._replace(status=rows.OPEN)
            yield step._replace(is_open=True, header=header)
        else:
            yield step


def without_commits(steps: Iterable[SeenStep]) -> list[SeenStep]:
    """Leave out the cancelled commits of `run.each`, which are no steps of the saga's code."""
    ends = "/(begin)", "/(end)"
    return [s for s in steps if not (s.name.endswith(ends) and s.state == "cancelled")]


def _is_awaited(step: rows.Step, *, undoes: bool) -> bool:
    """Return whether a parent still waits for the end of a child that it has cancelled."""
    if undoes:
        return bool(step.notes.child)
    return bool(step.notes.compensates) and step.notes.asked in (ASK, HURRY)
