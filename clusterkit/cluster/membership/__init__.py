"""Which members are alive: failure detection, events, and removal of dead members.

`failure_detector.py` probes a silent neighbour, or a host whose port is closed, through
others, and suspects it. `core/silence_detector.py` says who is silent, and `core/swim.py`
how long a suspect has until it is dead. `sync.py` spreads such claims, and logs and
publishes that a member is up, suspect, down, back or has left. `members.py` is
`node.members`, and `reasons.py` keeps the observations for `why`. `reaper.py` forgets or
removes the dead, while it sees a majority.
"""
