"""Algorithms without I/O: hash ring, vector clocks, gossip, failure detection.

Nothing here imports trio or opens a socket. The time and a random number generator are
arguments.
"""

from __future__ import annotations

from clusterkit.core.dissemination import rounds as rounds
from clusterkit.core.hash_ring import HashRing as HashRing
from clusterkit.core.vector_clock import Entry as Entry, VectorClock as VectorClock
