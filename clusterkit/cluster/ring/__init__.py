"""The gossip ring: its actor, its state file and its messages.

`core/ring/` decides who is a member. This package passes it commands, messages and the
time, and carries out the effects that it returns, in order. A change is on disk before
any peer or subscriber learns of it, so a crash cannot undo what they know.

The ring says who belongs to the cluster. `cluster/membership/` says who is alive.
"""
