"""Reads and imports the logs of durable entities, without their turns."""
