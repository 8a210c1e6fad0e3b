"""Which members are alive: failure detection, events, and removal of dead members.

The protocol is SWIM, on the links that exist anyway. A node watches only its neighbours.
It probes a silent neighbour through other members, and then suspects it. A suspect that does
not refute this in time is dead.

A dead member stays in the ring. A node forgets or removes it only while it sees a
majority alive, because otherwise the node itself may be the one that is cut off.
"""
