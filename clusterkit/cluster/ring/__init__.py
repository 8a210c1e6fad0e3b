"""The gossip ring: its actor, its state file and its messages.

`gossip_ring.py` is `node.gossip`, with the defaults of its commands, `AlreadyInRing` and
`NotInRing`. `view.py` is the ring that it shows, also in a shutdown.
`core/ring/` makes the decisions. `effects.py` carries them out: it logs and
publishes changes, conflicts and this node's removal, and logs and repeats a failed save.
`hooks.py` runs the program's callbacks. `sync.py` compares rings, and `fragments.py`
sends gossip, long messages in parts.

`state_file.py` has the file's format, and refuses one that is damaged or of another ring.
Its greatest age is in `clusterkit/config.py`. `net/disk.py` refuses one that is in use.

`seeds.py` checks only how seeds are written. `meetings.py` dials them, with pauses, until
the rings unite, and logs those that are not met. `member_addresses.py` recognises a
member under another address. After a leave, `handoff.py` waits until a member confirms
it, and `partings.py` decides whether the node stays alone. `stray_links.py` closes the
links to nodes that are no members. `reachability.py` tells whether this node is in a
minority, and words the warning `removed_by_minority`.
"""
