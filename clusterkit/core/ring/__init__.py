"""The members of a ring as a CRDT, and the state machine that agrees on them.

`Membership` takes an operator's command, a peer's message or the time. It returns the
effects to carry out, in order, and does no I/O itself. A call that raises has changed
nothing.

The merge of two states is commutative, associative and idempotent. So a message that is
lost, repeated or late does no harm. Logical stamps order the changes, and wall clocks do
not. A node is always in exactly one ring, if only alone.
"""
