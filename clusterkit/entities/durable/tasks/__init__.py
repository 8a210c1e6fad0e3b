"""The tasks of durable entities. They start and end with the commits of their entity.

A turn only changes the `task_record` of a task, and `durable_tasks` starts or stops the
task after the commit. `lifecycle` has the states, and `attempts` counts the runs. `launch`
begins one, and `hook_turn` ends the task. `stuck` keeps one that has met a bug.

The record of a durable task is a row in the store. An entity
that is loaded resumes its recorded tasks with the turn of `init` (`resumption`), and `task_recovery`
starts the entities that have such rows.

`divergence` compares a run with the stored steps and their `step_arguments`. In a test,
`simulated_restarts` provokes that after each step of a saga.

`takeover` holds an attempt back while another host runs the task. `attempt_release`
keeps a shutdown from using up attempts.

`step_runner` carries out the steps and waits of a run, and `stored_steps` writes them with
the entity's commits. A task that only waits is parked in the store when its entity goes
idle (`parking`). A change of the state wakes it, and so does its alarm (`alarms`, `repairs`).
"""
