"""The way in: records from other nodes, to mailboxes and waiting callers.

The link acknowledges each record that it passes on, and this node is responsible for it
from then on. So nothing here blocks or raises: a record is delivered, answered with a
refusal, or counted as dropped.

An ending node first shows each call and cast to the door, in `runtime/shutdown/`.
"""
