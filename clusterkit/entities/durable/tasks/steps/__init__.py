"""The steps of a durable task.

`runner` carries out the steps and waits of a run, and names its own parts. `stored_steps`
writes them with the entity's commits, within the `quota`. `divergence` notices a run that does
not repeat them. In a test, `simulated_restarts` starts a saga again after each step.

`arguments` copies and compares a step's arguments, and `step_try` gives a try its id. `turn`
runs an update or a condition. `outcomes` decides whether a failed try is repeated, and when.
`waits` has the bounds of that pause, and decides whether a task may be parked. `telemetry` has
the log lines and metrics.

`store.tasks.step_rows` has the fields and the format of a step's row.
"""
