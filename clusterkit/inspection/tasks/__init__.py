"""Lists, groups and repairs durable tasks, and reads their results.

`listing.py` reads and filters open tasks. It has the states and fields of tasks and
steps, and bounds the steps, also of a timeline. `outcomes.py` reads ended tasks, and
`live.py` asks the hosts for running steps. `optional/commands/tasks.py` adds `no_host`.

`groups.py` decides which tasks form a group: it masks ids in errors, and says when a step
is slow. It also orders the groups, and bounds the sample of waiting and ended tasks.
`repair.py` sends and logs retries and cancels in batches, and leaves out a diverged saga.
`dashboard_groups.py` and `timeline.py` answer the dashboard, and `values.py` adds the
arguments and results that may be shown.

`results.py` repeats the request of `ActorRef.result`, raises its timeout, and bounds how
many a caller has open. `entities/durable/tasks/result_waits.py` holds it on the host.
"""
