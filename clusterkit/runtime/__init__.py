"""What runs the actors of one node, and carries their messages.

`runtime.py` holds the parts, and higher layers plug in through `seams.py`. `registry.py`
finds an actor by name, and `addressing.py` parses such names. `local_peer.py` stands for
this node as a sender. `monitors.py` reports ended actors. `start_gate.py` refuses starts
during a shutdown, and `thread_guard.py` use from another thread.

`crash_barrier.py` says which errors end a handler. `faults.py` converts an error for its
caller, and says which rejections are final. `redaction.py` hides values from operators.
`drop_counts.py` reports dropped messages, and `throttled_log.py` thins out repeated
lines. `django_connections.py` closes the connections that handlers open.
"""
