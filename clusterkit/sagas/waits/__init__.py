"""Tasks that wait for a deadline, a retry, a condition or a child, in memory or in the store.

A wait begins in memory. If the entity goes idle while a task only waits, the task is *parked*:
its run ends, and an alarm in the store stands for its first deadline.

- A deadline is a stored time of the store's clock, so a new run does not extend it.
- A task is not parked while a new run would lose something: a lock, a timer of the loop, or
  a change in a bare `run.turn()`.
- The commit that may meet a condition also unparks the task, so a death loses no wake-up.
- While a task awaits a condition or a child, a deadline waits for the posts written before it.
"""
