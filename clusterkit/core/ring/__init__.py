"""The members of a ring as a CRDT, and the state machine that agrees on them.

`registers.py` merges the members, and `state.py` wraps them in messages. `local_state.py`
adds what only this node knows, `incarnation_memory.py` remembers restarts, and
`snapshot.py` is the saved form.

`membership.py` is the machine. It takes an operator's commands (`operations.py`) and
peers' messages (`protocol.py`). `join.py` unites two rings, and `split.py` decides which
removals count after a partition. `step.py` collects the effects of one input,
`effects.py` declares them, and `cause.py` names the reasons.
"""
