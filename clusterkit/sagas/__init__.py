"""Sagas and the other tasks of durable entities, with the limits of their steps.

These tasks start and end with the commits of their entity, so this package and `durable/`
form one layer. The package builds on the tasks of non-durable actors, in
`runtime/process/tasks/`. The decorators and the `TaskRun` that users see are in
`actors/tasks/`.

An entity keeps a *record* for each of its tasks. While a host executes the task's method,
the task also has a *run*. The record of a durable task is a row in the store as well, so
the record outlives its runs. `lifecycle.py` has the states of a record, and the docstring
of `steps/` explains how a new run continues where the last one stopped.

- A *turn* is one transaction of the entity, such as one run of a handler. A turn only
  changes records. A task's method starts or stops after that turn has committed, so a turn
  that is rolled back leaves no trace.
- An *attempt* is one try at running the whole task. It is counted in the store before it
  begins, and is refunded if its host stops it cleanly. So only a crash or the death of a
  host uses up an attempt.
- The tasks of an entity with the same name and key run one after the other.
- A bug does not end a saga. The saga becomes *stuck*: it keeps its steps, and waits for a
  deploy that fixes the bug.
- A task's *hook* is its completion callback. One commit stores the hook's changes and
  removes the record, so those changes take effect once.
"""
