"""Decides whether a key with `must_exist=True` is missing, or may be about to get its state.

A request may overtake the post that creates its entity. Such a request does not get
`NoSuchEntity`, but an error that makes its sender retry. The extra reads for this decision
happen only when a request has found no state.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.durable import no_such_entity
from clusterkit.clock import SECOND
from clusterkit.durable.posts.post import UNFINISHED
from clusterkit.durable.posts.reads import HAS_FAILED
from clusterkit.errors import (
    DecodeError,
    NodeDown,
    NoSuchActor,
    NoSuchEntity,
    StoreError,
)
from clusterkit.store.state.statements import LoadSubquery
from clusterkit.store.tasks.cursor_rows import EACH
from clusterkit.store.tasks.loads import STEPS, TASK_RECORDS
from clusterkit.store.tasks.record_rows import PARKED, task_name
from clusterkit.store.tasks.step_rows import OPEN, Step, parse_id, parse_step
from clusterkit.values.rows.row import parse_row

if TYPE_CHECKING:
    from clusterkit.durable.host import DurableHost
    from clusterkit.durable.tables import Loaded

NEW_TASK: Final = 3 * SECOND
"""Any durable task that is younger than this may still assign the state, so requests are
told to retry."""

LONG_WAIT: Final = 60 * SECOND
"""A task is not expected to assign the state soon if its sleep has more than this time
left, or if it has waited this long for a child."""

_POSTS: Final = "from ck_post where kind = wanted.kind and key = wanted.key"
UNTRIED: Final = LoadSubquery(
    {"id": int},
    f"""select id {_POSTS} and {HAS_FAILED} and tries < 2 and error = '{UNFINISHED}'
    union all select id from (select id, sender {_POSTS} and due = 0 order by id desc limit 50) newest
    where sender not in (select sender {_POSTS} and {HAS_FAILED})""",  # noqa: S608
)
"""Reads some of the posts whose first try has not ended, leaving out those that wait behind
a failed post."""


async def absence_of(durables: DurableHost, name: str) -> Exception | None:
    """Return the error for a read of `kind/key`; None if the store has its state.

    Raises:
        StoreError: The store does not answer, or refuses.
    """
    kind, _, key = name.partition("/")
    # Read the posts before the row. A commit turns a post into a task or a state, so the
    # other order could miss both.
    if posts := await durables.tables.read(UNTRIED, kind, key):
        durables.posts.wake(name)
    row, cls = await durables.tables.load(kind, key), durables.host.kinds[kind].cls
    codec = durables.host.runtime.kernel.codec
    if row.data and parse_row(row.data, codec)[1] is not None:
        return None
    if posts or _may_create(cls, row, durables.waiting_tasks(name)):
        return NodeDown(f"{name} has no state yet", "not sent")
    return no_such_entity(cls, key)


def _may_create(cls: Any, row: Loaded, waiting: set[int]) -> bool:
    """Return whether a task may soon assign the state.

    Any task younger than `NEW_TASK` counts. Of the older tasks, only public tasks and sagas
    count, with three exceptions: a saga that is not public and cleans up after a deletion,
    a task that is only in long waits, and a task that itself waits for the state. In the
    last case, the code that will create the state may first ask whether the entity exists,
    and needs an answer.
    """
    steps = {row_id: parse_step(data) for row_id, data in row.rows.get(STEPS, ())}
    is_deleted = row.is_deleted or any(s.notes.deleted for s in steps.values())
    creators = set()
    for start, name, _, state, *_ in row.rows.get(TASK_RECORDS, ()):
        if abs(row.now - start) < NEW_TASK:
            return True
        spec = cls._clusterkit_tasks.get(task_name(name))
        if spec and (spec.is_public or (spec.is_saga and not is_deleted)):
            creators.add(start)
        if state == PARKED:
            waiting.add(start)
    for row_id, step in steps.items():
        if step.verb == EACH:  # the steps of its items say what it waits for
            continue
        needs_state = step.verb == "until" or step.error_type == NoSuchEntity.__name__
        if step.status == OPEN and needs_state:
            creators.discard(parse_id(row_id)[0])
        elif step.status == OPEN and not _is_long_wait(step, row.now):
            waiting.discard(parse_id(row_id)[0])
    return bool(creators - waiting)


def _is_long_wait(step: Step, now: int) -> bool:
    if step.verb == "sleep":
        return step.deadline - now > LONG_WAIT
    return step.verb == "child" and now - step.began > LONG_WAIT


async def checked(durables: DurableHost, name: str, error: Exception) -> Exception:
    """Return a turn's `NoSuchEntity` if the store confirms it; otherwise `NoSuchActor`."""
    try:
        if isinstance(await absence_of(durables, name), NoSuchEntity):
            return error
    except (StoreError, DecodeError) as failure:
        return NoSuchActor(f"{name} may have a state: {failure}")
    return NoSuchActor(f"{name} has no state yet")
