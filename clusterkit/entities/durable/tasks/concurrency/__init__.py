"""Makes concurrent steps end in the same way at each start of their task.

`step_order` and `deadline_order` keep the winner of a race. `cancelled_steps`, `delayed_steps`
and `expired_timers` repeat what the task's own cancellations and timers have done.
`running_tries` and `queued_steps` let a compensation wait for the other branches.
"""
