"""`node.state`: the keys that each node publishes, copied to all members.

`node_state.py` is that object, and `keys.py` has its local methods. `replicas.py` holds
all members' keys. `sync.py` spreads changes, with the requests of `reconciliation.py`.
The sizes of keys and values are in `core/state_validation.py`.
"""
