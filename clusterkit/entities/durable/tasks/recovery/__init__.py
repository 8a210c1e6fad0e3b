"""Moves durable tasks from a host that has ended to the next one.

The record of a durable task is a row in the store. `task_recovery.py` polls for such rows
and starts their entities, or logs `tasks_wait` or `tasks_not_read`. It also says how
often stuck tasks are counted, and words `task_timers_unseen`. `resumption.py` opens the
tasks in the turn of `init`. `unknown_tasks.py` logs `task_unknown` for those that the
class lacks, and ends them on request.

`takeover.py` serves partitions: it has the heartbeat, and the silence after which a host
takes over a task that another one runs. `attempt_release.py` keeps a shutdown from using
up attempts, or logs `attempts_not_refunded`.
"""
