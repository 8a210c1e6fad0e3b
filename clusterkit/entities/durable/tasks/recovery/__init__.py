"""Moves durable tasks from a host that has ended to the next one.

The record of a durable task is a row in the store. `task_recovery.py` polls for such rows
and starts their entities, and `resumption.py` opens their tasks in the turn of `init`.
`unknown_tasks.py` logs and ends those that the class lacks. `takeover.py` has the
heartbeat, and the silence after which a host takes over a task that another one runs.
`attempt_release.py` keeps a shutdown from using up attempts.
"""
