"""The protocols between members: ring, gossip, membership, state and services.

`startup_wait.py` waits until a new node knows its cluster. `readiness.py` says whether it
should get work, and `shutdown_once.py` whether it has ended. `event_bus.py` buffers
events for each subscriber. `reserved_names.py` lists a node's own actors. `platform.py`
bundles the I/O that a simulation replaces.
"""
