"""The gossip ring: its actor, its state file and its messages.

`gossip_ring.py` is `node.gossip`, and `view.py` the ring that it shows. `core/ring/`
makes the decisions, and `effects.py` carries them out. `state_file.py` saves the ring,
and `hooks.py` runs the program's callbacks. `sync.py` compares rings, and `fragments.py`
splits long messages.

`seeds.py` checks the seeds, and `meetings.py` dials them until the rings unite.
`member_addresses.py` recognises a member under another address. After a leave,
`handoff.py` passes the ring's state on, and `partings.py` decides whether the node stays
alone. `stray_links.py` looks after the links to other nodes. `reachability.py` tells
whether this node is in a minority.
"""
