"""How far the calls of `run.each` have come, and which of their items are failing.

An item is *failing* if one of its steps is, if its code has made the saga stuck, or if it waits
for a child that is failing. Of that child only the state is shown. Its error stays with the
child, whose entity a middleware may hide.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Any, Final

from clusterkit.inspection.activity import MAX_ROWS
from clusterkit.inspection.tasks.queries import read_failing, read_open_steps
from clusterkit.inspection.tasks.views import item_counts, shown_step
from clusterkit.sagas.task_state import seen_steps, state_of
from clusterkit.store.tasks.cursor_rows import Item, items_of
from clusterkit.store.tasks.record_rows import Parent
from clusterkit.text.passwords import without_passwords
from clusterkit.text.tasks import FAILING_STATES

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.inspection.tasks.queries import StoredTaskRow
    from clusterkit.sagas.task_state import SeenStep
    from clusterkit.store.engine import Transaction

MOST_NAMED: Final = 5
"""The calls, and the failing items, that are named for one task."""


def open_calls(steps: Sequence[SeenStep]) -> list[SeenStep]:
    """Return the calls of `run.each` that are in progress."""
    return [step for step in steps if step.is_open and step.cursor]


def with_child_states(
    record: StoredTaskRow, steps: list[SeenStep], transaction: Transaction
) -> list[SeenStep]:
    """Return a task's steps. If it is in `run.each`, they say which children are failing."""
    keys: defaultdict[str, set[str]] = defaultdict(set)
    for step in steps if open_calls(steps) else ():
        if step.is_open and step.header and (child := step.header.notes.child):
            kind, _, key = child[0].partition("/")
            keys[kind].add(key)
    failing = [
        row for kind in keys for row in read_failing(kind, keys[kind], transaction)
    ]
    open_steps = read_open_steps(failing, MAX_ROWS, transaction)
    states = {
        row.task_key or row.tail.run_key: state
        for row, found in zip(failing, open_steps, strict=True)
        if (state := state_of(row.state, seen_steps(found), has_begun=True))
        in FAILING_STATES
    }
    if not states:
        return steps
    parent = f"{record.kind}/{record.key}", record.id
    return [
        s._replace(child_state=states.get(Parent(*parent, s.name).key)) for s in steps
    ]


def progress_of(steps: Sequence[SeenStep], *, is_whole: bool = True) -> dict[str, Any]:
    """Return a task's fields `each` and `failing_items`, or none if it is not in `run.each`.

    Without `is_whole`, the steps of its items have not been read.
    """
    if not (calls := {step.name: step for step in open_calls(steps)}):
        return {}
    named: dict[Item, SeenStep] = {}
    failing: set[Item] = set()
    for step in sorted(steps, key=lambda step: (-step.failure, step.order)):
        if step.failure and (items := items_of(step.place, calls)):
            named.setdefault(items[-1], step)
            failing.update(items)
    counts = Counter(item.cursor for item in failing)
    first = sorted(
        calls, key=lambda c: (len(items_of(c, calls)), -counts[c], calls[c].order)
    )
    return {
        "each": [
            {"name": without_passwords(cursor[:-1])}
            | item_counts(calls[cursor])
            | {"failing": counts[cursor] if is_whole else None}
            for cursor in first[:MOST_NAMED]
        ],
        "failing_items": [_shown_item(*one) for one in [*named.items()][:MOST_NAMED]],
    }


def _shown_item(item: Item, step: SeenStep) -> dict[str, Any]:
    shown = shown_step(step, str)
    return {
        "name": without_passwords(item.prefix[:-1]),
        "step": shown["name"],
        "state": FAILING_STATES[step.failure - 1],
        "child": shown["child"] if step.child_state else None,
    }
