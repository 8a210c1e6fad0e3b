"""The steps of a durable task.

`runner.py` carries out `step`, `update`, `until` and `sleep`, and applies their options.
`time_arguments.py` checks their durations. `step_try.py` gives a try its id, and
`turn.py` runs an update or a condition. `commits.py` checks the revision before a try,
and awaits the commit after it.

`outcomes.py` decides which errors end a step, and which get another try. `retry_times.py`
has the longest pause between tries, and reads `RetryAfter`. `stored_steps.py` loads and
writes the rows, and `quota.py` bounds a task's steps, children and bytes. `telemetry.py`
has the log lines and metrics. `function.py` notes the function's name for `entity check`.

At a later start, `replay.py` follows the stored steps, and `divergence.py` notices a run
that does not repeat them. `arguments.py` copies and compares a step's arguments. In a
test, `simulated_restarts.py` starts a saga again after each step.

The fields of a step's row and the length of its name are in `store/tasks/step_rows.py`.
The encoding and the size of its result are in `wire/state/result.py`.
"""
