"""The tasks of durable entities. They start and end with the commits of their entity.

A turn only changes a `task_record`, and `durable_tasks` starts or stops
the task after the commit. `lifecycle` has the states, and `attempts` counts the runs. `launch`
begins one. `hook_turn` ends the task, which leaves a `task_outcome`. `stuck` keeps a task
that has met a bug. The outcome of a public task has its `task_result`, which `result_waits` reads.

`repairs` handles what reaches a task from outside: its alarm, a slot, a retry or a cancel.
Each of `steps`, `waits`, `concurrency`, `children` and `recovery` names its own parts.

`stored_errors` says which errors are bugs, and `stuck_count` counts stuck tasks for a metric.
`task_queues` holds the records, `statements` has their SQL, and `task_turn` is `run.turn()`.
"""
