"""Gossip between members: neighbours, rumours and anti-entropy.

A node keeps links to its *neighbours*: all members in a small ring, and a few in a large
one. A *rumour* takes a change to them soon, and may be lost. *Anti-entropy* regularly
compares hashes with one member, and repairs what differs. So rumours give speed, and
convergence depends on anti-entropy alone.
"""
