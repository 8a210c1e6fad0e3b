"""Which members are alive: failure detection, events, and removal of dead members.

`failure_detector.py` probes a silent neighbour through others, and suspects it. `sync.py`
spreads such claims and publishes the events; `core/swim.py` merges them. `members.py` is
`node.members`, and `reasons.py` keeps the observations for `why`. `reaper.py` forgets or
removes the dead.
"""
