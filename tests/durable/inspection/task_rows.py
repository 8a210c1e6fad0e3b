"""Writes the rows of tasks into a transaction or a simulated store, without running them."""

import json

from clusterkit.clock import SECOND
from clusterkit.store.tasks.step_rows import NEVER, Step, step_id

DONE = Step("done", "step", SECOND)
WAITING = Step("open", "sleep", SECOND)
RETRYING = Step("open", "step", SECOND, 0, 1, 0, 9 * SECOND, "OSError", "no route")
HELD = RETRYING._replace(retry=NEVER)
CANCELLED = Step("cancelled", "step", SECOND)

_TASK = {"kind": "order", "key": "k", "name": "work", "task_key": ""}


def add_task(store, id=1, steps=(), **columns):
    row = _TASK | {"id": id, "state": "running"} | columns
    store.execute(
        """insert into ck_task
        values (:kind, :key, :id, :name, :task_key, :state, 3, :open, 0, x'')""",
        open=int(row["state"] == "running"),
        **row,
    )
    for name, step in dict(steps).items():
        add_step(store, id, name, step, row["kind"], row["key"])


def add_step(store, task, name, step, kind="order", key="k"):
    store.execute(
        "insert into ck_answer values (:kind, :key, :id, :expires, :data)",
        kind=kind,
        key=key,
        id=step_id(task, name, is_open=step.is_open),
        expires=step.expires,
        data=step.encode(),
    )


def add_outcome(store, id=1, steps=(), **columns):
    row = _TASK | {"id": id, "task_key": str(id), "outcome": "failed", "at": SECOND}
    row |= {"expires": NEVER, "error_type": "", "error_message": "", **columns}
    row["steps"] = json.dumps(steps).encode()
    store.execute(
        f"insert into ck_task_outcome ({', '.join(row)}) values (:{', :'.join(row)})",
        **row,
    )
