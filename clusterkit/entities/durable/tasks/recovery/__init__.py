"""Moves durable tasks from a host that has ended to the next one."""
