"""The way in: records from other nodes, to mailboxes and waiting callers.

The link acknowledges each record that it passes on, and this node is responsible for it
from then on. So nothing here blocks or raises: a record is delivered, answered with a
refusal, or counted as dropped.

During a shutdown, each call and cast first goes to the door, which keeps new work out; see
`runtime/shutdown/`.
"""
