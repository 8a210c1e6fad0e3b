"""Network and disk I/O: TCP, TLS, UDP, links, reconnecting and the kernel.

`core` and `wire` below compute without I/O. This package runs them on sockets and
files, and knows nothing of actors.

**Links.** `kernel.py` has the listener and all links: it connects, closes idle ones,
raises `NodeUnknown`, and ends a node that a later process has replaced. `addresses.py`
keeps hints of where nodes are. `peer.py` queues the messages for one process: it says how
many share a frame and when senders wait, applies `outbox_policy`, and declares
`LinkStatistics`. That process is a tool (`client_peer.py`) or a node: `link.py` logs that
its link is up, down or given up, and gives up after breaches of the protocol.
`connection.py` reads and writes a session (with `timer.py`). `busy_poll.py` keeps the
loop awake between close reads.

**Out.** `reconnect.py` dials again, and applies `down_after` and `give_up_after`.
`retry_policy.py` counts the tries, waits after a tie, and takes its pauses from
`core/backoff.py`. `dial.py` is one try, which checks that the right node answers.
`dial_timeout.py` gives distant nodes more time. `host_lookup.py` resolves names, caches
them, and logs slow look-ups. `client.py` dials for a tool, and `node_identity.py` only
asks for a name.

**In.** `acceptor.py` takes a connection within `handshake_slots`, and refuses a second
live node of one name. `admission.py` refuses another ring or an old incarnation, and
picks the winner if both nodes dial. `handshake_throttle.py` slows down wrong cookies.

**Both ends.** `handshake_io.py` runs the handshake. It then sets how often each end
pings, with jitter, and how long a client may be silent. `refusal.py` logs `link_refused`
with its remedies and `rejected`, and words the errors for a refusal.

**I/O.** `transport.py` has the interfaces. `tcp.py` and `udp.py` set the options of
sockets, such as the backlog and the multicast TTL; the first also races a host's
addresses. `disk.py` writes files atomically, and locks the state file or raises
`StateInUse`. `fork_safety.py` keeps all of them from child processes.
"""
