"""Runs a node or client in a trio thread of its own, and lets other threads use it.

`clusterkit.aio` and `clusterkit.blocking` are built on this package. `thread.py` runs the
node, `bridge.py` submits requests to it (`requests.py`), and `copies.py` copies the
values that cross threads. `facades.py` lists the methods and properties that both
packages offer.

`forwarding.py` declares such a method. `store.py`, `locks.py`, `streams.py` and
`events.py` carry those features across threads. `credit.py` bounds the casts that return
without waiting.

`creation.py` makes the thread, refuses gevent, and waits for the cluster. `foreground.py`
handles signals. `loop_on_demand.py` says which nodes may start an asyncio loop, and
`simulation.py` finds a simulated one.
"""
