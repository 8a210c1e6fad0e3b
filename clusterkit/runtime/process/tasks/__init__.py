"""Runs the tasks of any actor. `entities.durable.tasks` adds what is stored.

`actor_tasks` starts an actor's tasks, runs their hooks, and ends them with the actor. `run` is
one run of a method, with its cancellation. `turn` is `run.turn()`.
"""
