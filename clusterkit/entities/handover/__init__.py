"""Moves entities between hosts, so that a key has one activation when its owner changes.

`transfer` passes the value and the casts of one key to the next host. Three things cause
that: the hosts change (`rebalancer`), a host leaves (`drain`), or the new owner asks for
the key before it starts the entity (`lookup`). `protocol` has the messages between hosts.
"""
