"""Sagas and the other tasks of durable entities, with the limits of their steps.

They start and end with the commits of their entity, so this package is one layer with
`durable/`. It builds on the tasks of plain actors, in `runtime/process/tasks/`. The
decorators and the `TaskRun` that users see are in `actors/tasks/`.

A task is a *record* in its entity, and a *run* of its method while a host works on it. The
record of a durable task is also a row in the store, so it outlives its runs. `lifecycle.py`
has its states, and the docstring of `steps/` explains how a new run continues the last.

- A turn only changes records. A method starts or stops after the commit of that turn, and an
  undone turn leaves no trace.
- An attempt is committed before it begins, and is given back if its host ends it in good
  order. So only a crash or the death of a host uses one up.
- The tasks of an entity with the same name and key run one after the other.
- A bug does not end a saga. The saga becomes stuck, and keeps its steps for the next deploy.
- One commit has the changes of the hook and the removal of the record. So those changes
  take effect once.
"""
