"""What runs the actors of one node, and carries their messages.

A message leaves through `send/`, arrives through `receive/`, and is handled in
`process/`; `shutdown/` stops the actors. These parts reach each other through the
`Runtime` that holds them. The runtime uses the kernel's links, and has no sockets of its
own. It imports no higher layer; those plug in through `seams.py`.

Only the thread of the node's loop may use the runtime. A call ends exactly once. A
message that reaches no handler is counted once, by the node that has dropped or refused
it.
"""
