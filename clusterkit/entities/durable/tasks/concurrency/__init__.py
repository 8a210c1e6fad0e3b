"""Makes concurrent steps end in the same way at each start of their task.

`step_order.py` returns outcomes in their stored order, and `deadline_order.py` lets a
deadline that has passed win. `cancelled_steps.py` keeps a step cancelled once its task
has gone on without it. `expired_timers.py` repeats a timeout around several steps, and
`delayed_steps.py` a timer that cancels nothing.

A compensation or a hook waits for the tries under way (`running_tries.py`). A
compensation also waits for the steps that `gather` has left in a line
(`queued_steps.py`).
"""
