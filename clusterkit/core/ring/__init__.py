"""The members of a ring as a CRDT, and the state machine that agrees on them.

`registers.py` merges the members, bounds their number, and decides between concurrent
changes. `state.py` wraps them in messages. `local_state.py` adds what only this node
knows, and `incarnation_memory.py` remembers restarts. `snapshot.py` is the saved form; it
refuses one of another node, or older than `TOMBSTONE_TTL` in `clusterkit/config.py`.

`membership.py` is the machine, which also saves a quiet ring from time to time. It takes
an operator's commands (`operations.py`, with `RingError`) and peers' messages
(`protocol.py`). `join.py` unites two rings, and `split.py` decides which removals count
after a partition. `step.py` collects the effects (`effects.py`) of one input, and picks
the members that hear of a change. `cause.py` names the reasons.
"""
