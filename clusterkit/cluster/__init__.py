"""The protocols between members: ring, gossip, membership, state and services."""
