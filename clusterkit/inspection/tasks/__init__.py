"""Lists, groups and repairs durable tasks, and reads their results.

`listing` reads and filters open tasks, `outcomes` ended ones, and `live` asks the hosts for
running steps. `groups` joins tasks that fail alike. `repair` retries and cancels. `operations`
and `timeline` serve the dashboard, and `results` serves `ActorRef.result`.
"""
