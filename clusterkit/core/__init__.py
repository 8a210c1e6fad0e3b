"""Algorithms without I/O: hash ring, vector clocks, gossip, failure detection.

Nothing here imports trio or opens a socket. The time and a random number generator are
arguments.

Modules:
    `hash_ring.py` finds the nodes of a key, `hash_ring_index.py` hashes and sorts their
    positions, and `hash_ring_validation.py` bounds the weights. `key_placement.py` picks
    the host of an entity.

    `phi.py` rates a silence, `silence_detector.py` names the silent members, and
    `swim.py` merges the claims about them, which `swim_validation.py` checks. Clusters
    over HTTP use `heartbeats.py` instead. `election.py` picks masters.

    `replica.py` has one node's published keys, and `state_validation.py` bounds their
    number and size. `bucket_hashes.py` finds differences, and `scuttlebutt.py` repairs
    them. `vector_clock.py` orders events, and `dissemination.py` estimates rounds of
    gossip. `validation.py` checks the numbers and lists of peers.

    `backoff.py` has the pauses between dials, `restart_intensity.py` those between
    crashes, and `rate_limit.py` the rate of datagrams. `channel_pattern.py` matches
    channel names. `event_buffer.py` evicts the events of feeds. `histogram.py` has fixed
    buckets for durations, and `latencies.py` logarithmic ones.
"""

from __future__ import annotations

from clusterkit.core.dissemination import rounds as rounds
from clusterkit.core.hash_ring import HashRing as HashRing
from clusterkit.core.vector_clock import Entry as Entry, VectorClock as VectorClock
