"""The whole cluster at a glance, for `/ui`, `cluster-cli top` and `trace`.

`snapshot.py` declares the fields of all rows, when a limit counts as stalled, and where
counts in the store stop. On each node, `reporter.py` measures rates and handler times,
and bounds the actors in a report. `actor_rows.py` ranks them. `kind_rows.py` counts for
the durable kinds, and says when the store is slow or down. `tasks.py` sorts tasks by age,
and `event_log.py` keeps the latest events. `keepalive.py` is the timer that ends a
measurement; its users give the seconds. `queries.py` answers other nodes, in the form of
`serialization.py`.

`overview.py` decides how often a snapshot is made, and shares its rows among the members.
`collector.py` asks them, and decides how long to wait. `member_rows.py` adds this node's
view of each, and `figures.py` sums up the durable kinds. `actions.py` carries out and
logs pause, resume, restart and drain. `tracer.py` has all bounds of `trace`, and shortens
or hides arguments; `trace_rows.py` has its fields.
"""
