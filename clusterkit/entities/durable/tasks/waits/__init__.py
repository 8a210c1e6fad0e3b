"""Tasks that wait, in memory or in the store.

In memory, `step_waits.py` blocks a step until its deadline or its next try, or leaves it
to the next host. It also has the moment for which a run must only wait to be at rest.
`timers.py` finds the waits that are due, and `conditions.py` those of `run.until` that a
change ends.

`parking.py` decides whether a task of an idle entity is parked in the store, for how long
at most, and which turns wake it. `volatile_state.py` finds what a new start would lose,
and warns of it. `alarms.py` wakes the parked tasks that are due.
"""
