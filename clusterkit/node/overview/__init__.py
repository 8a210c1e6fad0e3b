"""The whole cluster at a glance, for `/ui`, `cluster-cli top` and `trace`.

`snapshot.py` declares the fields of all rows, and when a limit counts as stalled. On each
node, `reporter.py` fills a report from `actor_rows.py`, `kind_rows.py`, `tasks.py` and
`event_log.py`. `keepalive.py` stops measuring when nobody looks. `queries.py` answers
other nodes, in the form of `serialization.py`.

`overview.py` decides how often a snapshot is made. `collector.py` asks the members,
`member_rows.py` adds this node's view of each, and `figures.py` sums up the durable
kinds. `actions.py` carries out an operator's buttons. `tracer.py` records an actor's
messages at a bounded rate, and `trace_rows.py` has their fields.
"""
