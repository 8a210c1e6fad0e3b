"""Tasks that wait, in memory or in the store.

A task that only waits is parked in the store when its entity goes idle (`parking`), unless it
has `volatile_state`. A change of the state wakes it, and so does its alarm (`alarms`). In
memory, `conditions` finds the waits that a change ends, and `timers` those that are due.
"""
