"""Network and disk I/O: TCP, TLS, UDP, links, reconnecting and the kernel.

`core` and `wire` below compute without I/O. This package runs them on sockets and files,
through interfaces that the simulator implements, too. It knows nothing of actors: the
`Kernel` has the listener and all links, and passes what they receive to one `Observer`.

A peer that has not proved the cookie changes no link, and gets only bounded time and
memory. `link.py` explains how messages outlive a connection.
"""
