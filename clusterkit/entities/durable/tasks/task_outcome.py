"""Writes the row of `ck_task_outcome` that a durable task leaves when it ends."""

from __future__ import annotations

from heapq import nlargest
from typing import TYPE_CHECKING, Final

from clusterkit.actors.secrecy import is_secret
from clusterkit.entities.durable.tasks.task_errors import stored_error
from clusterkit.runtime.faults import ungrouped
from clusterkit.store.schema import OUTCOMES
from clusterkit.store.statements import CommitStatement, matching_ctids, to_json
from clusterkit.store.step_rows import CANCELLED

if TYPE_CHECKING:
    from clusterkit.entities.durable.tasks.durable_tasks import DurableTasks
    from clusterkit.entities.durable.tasks.task_record import TaskRecord
    from clusterkit.entities.durable.turn import Turn

DONE_LIFE: Final = 86_400_000_000
OTHER_LIFE: Final = 30 * DONE_LIFE
"""Microseconds for which the outcome `done` stays, and any other."""

LAST_STEPS: Final = 50
"""The most steps that an outcome lists."""

_KEY: Final = {"name": str, "task_key": str}
_ERROR: Final = {"error_type": str, "error_message": str}
_VALUES: Final = {
    "id": int,
    "outcome": str,
    "at": int,
    "expires": int,
    **_ERROR,
    "steps": bytes,
}
_NAMES: Final = ", ".join(["kind", "key", *_KEY, *_VALUES])

_KEPT: Final = CommitStatement(
    "outcome_kept",
    _KEY | _VALUES,
    f"""insert into ck_task_outcome ({_NAMES}) select {_NAMES} from given where true
    on conflict (kind, key, name, task_key) do update set result = null,
    {", ".join(f"{name} = excluded.{name}" for name in _VALUES)}""",  # noqa: S608
)

_IS_GIVEN: Final = " and ".join(
    f"found.{n} = given.{n}" for n in ("kind", "key", *_KEY)
)

_REMOVED: Final = CommitStatement(
    "outcome_removed",
    _KEY,
    f"delete from ck_task_outcome where {matching_ctids('ck_task_outcome', _IS_GIVEN)}",  # noqa: S608
    sqlite="""delete from ck_task_outcome where (kind, key, name, task_key) in
    (select kind, key, name, task_key from given)""",
)


def keep_outcome(
    tasks: DurableTasks,
    turn: Turn,
    record: TaskRecord,
    outcome: str | None,
    error: BaseException | None,
) -> None:
    """Let the turn that ends a task replace the outcome of its run before.

    The next run of that task begins after this commit, so no commit has a row twice.
    """
    tables, key = turn.activation.durables.tables, (record.spec.name, record.key)
    if OUTCOMES in tables.missing or not record.spec.durable:
        return
    steps, error_type, message = _last_steps(record), "", ""
    if not steps and outcome != "failed":
        turn.add(_REMOVED, key)
        return
    if error is not None:
        has_secrets = is_secret(type(tasks.server), record.spec.name)
        error_type, message = stored_error(ungrouped(error), is_secret=has_secrets)
        message = message.replace("\0", "\\x00")  # PostgreSQL refuses it in a text
    life = DONE_LIFE if outcome == "done" else OTHER_LIFE
    times = tables.clock.now(), tables.clock.at_most() + life
    details = error_type, message, to_json(steps).encode()
    turn.add(_KEPT, (*key, record.id, outcome, *times, *details))


def _last_steps(record: TaskRecord) -> list[list[object]]:
    """Return the name and the header of the steps that began last, the earliest first."""
    left = {
        name: step._replace(status=CANCELLED)
        for name, step in record.open_steps.items()
        if name not in record.steps
    }
    steps = reversed((record.steps | left).items())
    last = nlargest(LAST_STEPS, steps, key=lambda item: item[1].began)
    return [[name, *step.header] for name, step in reversed(last)]
