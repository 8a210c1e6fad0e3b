"""The members of a ring as a CRDT, and the state machine that agrees on them."""
