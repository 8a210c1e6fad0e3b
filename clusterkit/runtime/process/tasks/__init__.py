"""Runs the tasks of any actor. `entities.durable.tasks` adds what is stored.

`actor_tasks.py` starts an actor's tasks, runs their hooks, and ends them with the actor.
`run.py` is one run of a method, with its cancellation. `turn.py` is `run.turn()`.

`lock.py` tells a task that its code holds or awaits a lock.
"""
