"""Calls that take effect once: what a durable entity remembers of its callers."""
