"""The whole cluster at a glance, for `/ui`, `cluster-cli top` and `trace`.

Any node can make a snapshot: it asks the members for their reports, and waits for them
only briefly. Reports are bounded, and never wait for the store.

Nodes measure only while viewers ask for data. Soon after the last request, no node has a
task, a middleware or a counter left for the overview.
"""
