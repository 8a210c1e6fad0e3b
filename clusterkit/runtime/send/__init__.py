"""The way out: calls, casts and streams from this node to any actor."""
