"""Moves durable tasks from a host that has ended to the next one.

The record of a durable task is a row in the store. `task_recovery` starts the entities that
have such rows, and `resumption` opens their tasks in the turn of `init`. `unknown_tasks` logs
and ends those that the class lacks. `takeover` holds an attempt back while another host runs the task.
`attempt_release` keeps a shutdown from using up attempts.
"""
