"""The tasks of durable entities. They start and end with the commits of their entity.

*The life of a task.* A turn only changes a `task_record`, and `durable_tasks` starts or stops
the task after the commit. `lifecycle` has the states, and `attempts` counts the runs. `launch`
begins one. `hook_turn` ends the task, which leaves a `task_outcome`. `stuck` keeps a task
that has met a bug. The outcome of a public task has its `task_result`, which `result_waits` reads.

*Hosts.* The record of a durable task is a row in the store. `recovery.task_recovery` starts the
entities that have such rows, and `resumption` opens their tasks in the turn of `init`.
`recovery.unknown_tasks` logs those that the class lacks. `takeover` holds an attempt back while another
host runs the task. `recovery.attempt_release` keeps a shutdown from using up attempts.

*Steps.* `steps.runner` carries out the steps and waits of a run, and names its own parts.
`steps.stored_steps` writes them with the entity's commits. `divergence` notices a run that does not
repeat them. In a test, `steps.simulated_restarts` starts a saga again after each step.
`children` lets a step start and await another task. A try with a limit has a `limits.step_slot`;
`limits.parked_steps` wakes a parked task for it.

*Waits.* A task that only waits is parked in the store when its entity goes idle (`parking`),
unless it has `waits.volatile_state`. A change of the state wakes it, and so does its alarm
(`alarms`, `repairs`). In memory, `conditions` finds the waits that a change ends.
`waits.timers` finds those that are due, and `concurrency.deadline_order` keeps their order.
"""
