"""Moves entities between hosts, so that a key has one activation when its owner changes.

`transfer.py` passes the value and the casts of one key to the next host. Three things
cause that. When the hosts change, `rebalancer.py` stops the entities of other owners, a
few at a time. When a host leaves or shuts down, `drain.py` divides its time, limits that
of `leave`, and logs `entities_lost`. And before a new owner starts an entity, `lookup.py`
asks for the key, and says how long it waits for a host that does not answer.

`protocol.py` has the messages between hosts, and the most keys and bytes of a batch.
`batches.py` sends them, with their timeout and retries, and `actor.py`, the actor
`_entities`, answers them. `holds.py` delays a move for the `grace` of running tasks.
`forwarding.py` remembers for a while where a key has gone.
"""
