"""The store's side of durable tasks: the formats of their rows.

A task's *record* is a row of `ck_task`, and so is a run that waits in line. A step is a
row of `ck_answer` that never expires, and has *notes*. The *alarm* of a parked task is a row of
`ck_reminder`, under a kind that no scheduler of reminders reads. The commits of
`sagas/` write them.
"""
