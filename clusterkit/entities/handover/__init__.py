"""Moves entities between hosts, so that a key has one activation when its owner changes.

A key moves when the hosts change, when its host leaves or shuts down, or when its new
owner asks for it. The old host stops the entity first, unless running tasks hold it for
their `grace`.

The entity's value and its casts go to the next host, and the sender keeps them until that
host acknowledges them. Calls are not forwarded: their callers get `Moved`, and send them again
behind the casts.
"""
