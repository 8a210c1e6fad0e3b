"""Refuses `self.delete()` while a saga is half done.

A deletion would drop the saga's undos, or the steps that must follow its final step. Only the
program knows whether those should run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.actors.tasks.methods import current_run
from clusterkit.errors import ConfigError
from clusterkit.sagas.undo.effects import due_undos

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.sagas.task_record import TaskRecord


def refusal(records: Iterable[TaskRecord]) -> ConfigError | None:
    """Return the error for a deletion of these tasks; None if it leaves nothing half done.

    A saga may delete its own entity, since it thereby says that its steps stay.
    """
    for record in records:
        is_own = record.run is not None and record.run is current_run.get()
        is_half_done = record.finals or record.tails or due_undos(record)
        if record.is_running and is_half_done and not is_own:
            # This is no `Rejected`, which could make a calling saga undo its steps.
            return ConfigError(
                f"the saga {record.label} has steps to undo or finish; cancel it, and call "
                "self.delete() in its hook. To keep its steps, use node.erase",
                may_pass=True,
            )
    return None
