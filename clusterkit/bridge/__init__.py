"""Runs a node or client in a trio thread of its own, and lets other threads use it.

`clusterkit.aio` and `clusterkit.blocking` are built on this package. `thread` runs the
node, `bridge` submits `requests` to it, and `copies` copies the values that cross
threads. `facades` lists the methods and properties that both packages offer.
"""
