"""Lists, groups and repairs durable tasks, and reads their results.

`listing.py` reads and filters open tasks, `outcomes.py` ended ones, and `live.py` asks
the hosts for running steps. `groups.py` decides which tasks form a group, and orders the
groups. `repair.py` sends retries and cancels in batches. `dashboard_groups.py` and
`timeline.py` answer the dashboard.

`results.py` repeats the request of `ActorRef.result`, and bounds how many a caller has
open. How long a host holds one is in `entities/durable/tasks/result_waits.py`.
"""
