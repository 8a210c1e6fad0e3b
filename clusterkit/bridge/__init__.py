"""Runs a node or client in a trio thread of its own, and lets other threads use it.

`clusterkit.aio` and `clusterkit.blocking` are built on this package. `thread.py` runs the
node, awaits its end, and logs `node_died` and `node_not_ended`. It has the grace that a
caller adds to its timeout, and the errors for a use after a fork or from a stopped loop.
`bridge.py` submits requests (`requests.py`), and words the timeout when a handler holds
the thread. `copies.py` copies the values that cross threads. `credit.py` bounds the casts
that return without waiting. `process_exit.py` ends a node with its process.

`facades.py` lists the methods and properties that both packages offer, and
`forwarding.py` declares such a method. `store.py`, `locks.py`, `streams.py` and
`events.py` carry those features across threads.

`creation.py` makes the thread, refuses gevent, and says how long a web application's
start waits for the cluster. `foreground.py` says what each signal does in their
`serve_forever`. `loop_on_demand.py` says which nodes may start an asyncio loop, and
`simulation.py` finds a simulated one.
"""
