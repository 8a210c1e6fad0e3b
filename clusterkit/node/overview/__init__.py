"""The whole cluster at a glance, for `/ui`, `cluster-cli top` and `trace`.

Any node can make a snapshot: it asks the members for their reports, and waits for them
only briefly. Reports are bounded, and never wait for the store.

Viewers drive all measuring. Soon after the last one has asked, no node has a task, a
middleware or a counter left for it.
"""
