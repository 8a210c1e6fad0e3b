"""The protocols between members: ring, gossip, membership, state and services.

`core` makes their decisions without I/O. This package gives `core` messages and time, through
actors with reserved names that each node runs. So the protocols use the same links as the
program's own messages.

There is no coordinator and no vote. Each node has its own copy of the shared data, and
the copies converge. Until then two nodes may disagree, for example on the owner of a key.
"""
