"""Runs a node or client in a trio thread of its own, and lets other threads use it.

`clusterkit.aio` and `clusterkit.blocking` are built on this package. Each method that
both offer is declared here, once.

Only the node's thread changes the node. Another thread submits a request and waits for
its result; a cast that is sure to fit does not wait. Arguments and results are copied, as
if they came from another node, since an actor may change a value that it has returned.
"""
