"""Logs what an operator has to finish by hand, one event for each step.

The store keeps no lasting record of these steps, so no event is throttled. The events have the
level `ERROR`, because a program that has not configured logging shows few warnings.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any

from clusterkit.durable.answers.call_attempt import message_id
from clusterkit.errors import StoreFull, StoreReadOnly
from clusterkit.sagas.undo.effects import due_undos, may_have_acted
from clusterkit.store.tasks.step_rows import DONE
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.durable.turn import Turn
    from clusterkit.errors import NotSaved
    from clusterkit.sagas.task_record import TaskRecord

    Leftover = tuple[str, dict[str, Any]]

logger = logging.getLogger("clusterkit.entities")


def leftover(
    event: str, entity: str, record: TaskRecord, name: str | None, remedy: str = ""
) -> Leftover:
    """Return a log event about a step or an undo, with the `message_id` that the step has used."""
    fields = {"entity": entity, "task": record.label, "step": name}
    if name is not None:
        acted = name if (of := record.notes_of(name).undoes) is None else of
        # A child's steps have their own ids.
        if not record.notes_of(acted).child:
            fields["message_id"] = message_id("step", entity, record.id_source, acted)
    return event, fields | {"remedy": remedy or None}


def unknown_finals(entity: str, record: TaskRecord) -> list[Leftover]:
    """Return an event for each final step that may have acted, but has not succeeded."""
    remedy = "the steps before it stay; ask its service, and finish or reverse the rest"
    return [
        leftover("final_step_unknown", entity, record, name, remedy)
        for name, step in record.all_steps().items()
        if step.notes.final and step.status != DONE
        if record.undoes and may_have_acted(record, name)
    ]


def dropped(entity: str, record: TaskRecord, advice: str) -> list[Leftover]:
    """Return the log events for a saga that is removed without running its undos.

    The events of `unknown_finals` come first. Then there is one event for each undo that is
    due, or a single event without a step if no undo is due.
    """
    if not (record.undoes and record.has_steps):
        return []
    names: Sequence[str | None] = due_undos(record)
    return unknown_finals(entity, record) + [
        leftover("undos_dropped", entity, record, name, f"its steps stay; {advice}")
        for name in names or [None]
    ]


def log_all(events: Sequence[Leftover], **more: object) -> None:
    """Log the events, with further fields."""
    for event, fields in events:
        log(logger, logging.ERROR, event, **fields, **more)


def log_after(turn: Turn, events: Sequence[Leftover]) -> None:
    """Log the events if a turn is committed, or may have been."""
    pending = [*events]

    def observe(error: NotSaved | None) -> None:
        is_refused = isinstance(turn.activation.gate.failure, StoreFull | StoreReadOnly)
        if error is None:
            log_all(pending)
        elif error.outcome == "unknown" and not is_refused:
            log_all(pending, outcome="unknown")

    if pending:
        turn.after_undo(pending.clear)
        turn.observe(observe)
