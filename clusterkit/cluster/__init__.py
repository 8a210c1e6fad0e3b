"""The protocols between members: ring, gossip, membership, state and services.

`startup_wait.py` waits until a new node knows its cluster. `readiness.py` has its phase,
and publishes in `_status` that it is offline or ending; `web/` answers health checks.
`shutdown_once.py` says whether it has ended. `event_bus.py` buffers events for each
subscriber, and reports lost ones. `reserved_names.py` lists a node's own actors.
`platform.py` bundles the I/O that a simulation replaces.
"""
