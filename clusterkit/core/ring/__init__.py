"""The members of a ring as a CRDT, and the state machine that agrees on them.

`registers.py` merges the members, bounds their number, and decides between concurrent
changes. `state.py` wraps them in messages. `local_state.py` adds what only this node
knows, and `incarnation_memory.py` remembers restarts. `snapshot.py` is the saved form; it
refuses one that is too old, or of another node.

`membership.py` is the machine, which also saves a quiet ring from time to time. It takes
an operator's commands (`operations.py`, with their errors) and peers' messages
(`protocol.py`). `join.py` unites two rings, and `split.py` decides which removals count
after a partition. `step.py` collects the effects of one input, `effects.py` declares
them, and `cause.py` names the reasons.
"""
