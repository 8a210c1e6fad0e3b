"""Algorithms without I/O: hash ring, vector clocks, gossip, failure detection.

Nothing here imports trio or opens a socket. The time and a random number generator are
arguments.

Modules:
    `hash_ring.py` finds the nodes of a key, `hash_ring_index.py` hashes and sorts their
    positions, and `hash_ring_validation.py` bounds the weights. `key_placement.py` picks
    the host of an entity, and words the error if a kind has none.

    `phi.py` rates a silence. `silence_detector.py` names the silent members, and scores
    this node's own health. `swim.py` merges the claims about members, and says how long a
    suspect has until it is dead; `swim_validation.py` checks the claims. For clusters
    over HTTP, `heartbeats.py` says when a member is dead or back. `election.py` picks
    masters by weight and epoch.

    `replica.py` has one node's published keys, and `state_validation.py` bounds their
    number and sizes. `bucket_hashes.py` finds differences, and `scuttlebutt.py` repairs
    them. `vector_clock.py` orders events, and `dissemination.py` estimates rounds of
    gossip. `validation.py` checks the numbers and lists of peers.

    `backoff.py` doubles the pauses between dials, `restart_intensity.py` those between an
    actor's restarts. `rate_limit.py` limits the rate of received beacons.
    `channel_pattern.py` has the length, wildcards and reserved words of channel names.
    `event_buffer.py` counts and evicts the events of feeds. `histogram.py` has the
    buckets of metrics, and `latencies.py` those of a bench.
"""

from __future__ import annotations

from clusterkit.core.dissemination import rounds as rounds
from clusterkit.core.hash_ring import HashRing as HashRing
from clusterkit.core.vector_clock import Entry as Entry, VectorClock as VectorClock
