"""`Cause`: the words for why a ring has changed."""

from typing import Literal, TypeAlias

Cause: TypeAlias = Literal[
    "insert", "update", "remove", "join", "leave", "merge", "address"
]
"""What changed the ring. `insert`, `update`, `remove`, `leave`: the command of that
name, given to this node. `join`: that command, a `meet`, or another ring that inserted
this node. `merge`: an update from a peer. `address`: this node's new address."""
