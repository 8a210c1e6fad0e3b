"""Tasks as users write them: `methods` has the decorators, and `run` has `TaskRun`."""

from __future__ import annotations

from clusterkit.actors.tasks.methods import (
    BoundTask as BoundTask,
    KeyedTask as KeyedTask,
    TaskMethod as TaskMethod,
    TaskStatistics as TaskStatistics,
    saga as saga,
    task as task,
)
