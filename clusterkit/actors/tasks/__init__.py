"""Tasks as users write them.

`run_keys.py` makes the keys of queued runs.
`methods.py` has `@task` and `@saga`, their defaults, and a task's `start` and `cancel`.
`run.py` is `TaskRun`: the signatures and defaults of `step`, `until` and the other verbs.
`entities/durable/tasks/steps/` carries them out.
"""

from __future__ import annotations

from clusterkit.actors.tasks.decorators import saga as saga, task as task
from clusterkit.actors.tasks.methods import (
    BoundTask as BoundTask,
    KeyedTask as KeyedTask,
    TaskMethod as TaskMethod,
    TaskStatistics as TaskStatistics,
)
