"""Runs the tasks of any actor. `entities.durable.tasks` adds what is stored.

`actor_tasks.py` starts an actor's tasks or raises `TaskRunning`, runs their hooks, and
awaits their `grace`. It ends them with the actor, and logs `task_abandoned`. `run.py` is
one run of a method. It has the time in which a cancelled task must end, logs
`task_failed`, and refuses steps in a task that is not durable. `turn.py` is `run.turn()`,
and refuses a nested one. `lock.py` tells a task that its code holds or awaits a lock.
"""
