"""Network and disk I/O: TCP, TLS, UDP, links, reconnecting and the kernel.

`core` and `wire` below compute without I/O. This package runs them on sockets and
files, and knows nothing of actors.

**Links.** `kernel.py` has the listener and all links, and `addresses.py` knows where
nodes are. `peer.py` queues the messages for one process: a node (`link.py`) or a tool
(`client_peer.py`). `connection.py` reads and writes a session, with a timer (`timer.py`).
`busy_poll.py` keeps the loop awake between close reads.

**Out.** `reconnect.py` dials again, and `retry_policy.py` decides when, and when to give
up. `dial.py` is one try, `dial_timeout.py` its time, and `host_lookup.py` its DNS.
`client.py` dials for a tool, and `node_identity.py` only asks for a name.

**In.** `acceptor.py` takes a connection, and `handshake_io.py` runs either side of the
handshake. `handshake_throttle.py` slows down wrong cookies. `admission.py` decides on a
dialer that has the right one, and `refusal.py` words the remedies.

**I/O.** `transport.py` has the interfaces. `tcp.py` and `udp.py` set up the sockets, and
`disk.py` writes files atomically. `fork_safety.py` keeps them from child processes.
"""
