"""The store's side of durable tasks: the formats of their rows.

A task's *record* is a row of `ck_task`. So is a run that waits in an entity's FIFO queue,
its *line*. A step is a row of `ck_answer` that never expires, and its *notes* hold further
facts about it. A task that waits may be *parked*: unloaded from memory. A parked task's
*alarm* says when to wake it. The alarm is a row of `ck_reminder`, under a kind that the
scheduler of reminders does not read. The commits of `sagas/` write all these rows.
"""
