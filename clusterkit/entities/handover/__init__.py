"""Moves entities between hosts, so that a key has one activation when its owner changes.

`transfer.py` passes the value and the casts of one key to the next host. Three things
cause that: the hosts change (`rebalancer.py`), a host leaves (`drain.py`), or the new
owner asks for the key before it starts the entity (`lookup.py`). `protocol.py` has the
messages between hosts.

`batches.py` sends these messages, with their timeout and retries, and `actor.py` answers
them. `holds.py` delays a move for the `grace` of running tasks. `forwarding.py` remembers
for a while where a key has gone.
"""
