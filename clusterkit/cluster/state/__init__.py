"""`node.state`: the keys that each node publishes, copied to all members.

`node_state.py` is that object. `keys.py` has its local methods, and refuses reserved
keys. `replicas.py` holds all members' keys, expires them, and publishes the events. It
words the errors for the number and sizes that are set in `core/state_validation.py`.
`sync.py` spreads changes. `reconciliation.py` has its requests, and the bytes in each.
"""
