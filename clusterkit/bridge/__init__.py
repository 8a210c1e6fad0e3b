"""A node or client in a trio thread of its own, as programs in other threads use it.

`clusterkit.aio` and `clusterkit.blocking` are built on this package. `thread` runs the
node, `bridge` posts `requests` to it, and `copies` copies what crosses threads.
`facades` lists the methods of both fronts, and `properties` what any thread may read.
"""
