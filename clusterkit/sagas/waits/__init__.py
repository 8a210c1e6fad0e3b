"""Tasks that wait for a deadline, a retry, a condition or a child, in memory or in the store.

A wait begins in memory. If the entity goes idle while a task only waits, the task is
*parked*: its run is stopped and unloaded, and an alarm in the store wakes the task at its
earliest deadline. This package handles the waiting in `run.step`, `run.update`,
`run.until`, `run.sleep` and `run.child`, and in the timer of a `run.timeout`.

- A deadline is stored as a time on the store's clock, so a new run does not extend it.
- A task is not parked while a new run would lose something: a lock, a timer of the event
  loop, or the knowledge that a `run.turn()` outside of any step has made a change.
- A commit that may make a task's condition true also unparks the task. So the death of a
  host cannot lose the wake-up.
- While a task awaits a condition or a child, a deadline expires only after the posts that
  were written before it have been handled.
"""
