"""The steps of a durable task.

`runner.py` carries out `step`, `update`, `until` and `sleep`. It checks and applies a
step's `tries`, `timeout` and `limit`, and refuses a step inside another. It holds a retry
back for the threads of the last try.
`time_arguments.py` checks the times of `sleep` and `until`. `step_try.py` gives a try its
`message_id`, and `turn.py` runs an update or a condition. `commits.py` checks the
revision before a try, and awaits the commit after it. `cancel_request.py` says which verbs
fail once a saga is asked to end, and when its outcome is `cancelled`.

`outcomes.py` stores what `entities/failures.py` decides after a failed try, and
`retry_times.py` reads `RetryAfter`. `stored_steps.py` loads and writes the rows.
`quota.py` bounds a task's steps and children, and has the reserve of a full task.
`telemetry.py` logs steps that are retried, failed, held, unreadable or unstorable, and
`rejection_changed`; it says from which try the metrics count a step as stuck.
`function.py` notes the function's name for `entity check`.

`replay.py` follows a run through the stored steps, and refuses a name that is used twice.
`divergence.py` notices a later start that does not repeat them, and logs `task_diverged`.
It also keeps a step under `finally` from beginning after a `NameError`. `arguments.py`
copies a step's arguments, and says which of their values are compared. `numbered_steps.py`
compares arguments that include the number of their step. In a test,
`simulated_restarts.py` starts a saga again after each step.

The fields of a step's row and the length of its name are in `store/tasks/step_rows.py`.
`wire/state/result.py` encodes results, and bounds the bytes of a step and of a task.
"""
