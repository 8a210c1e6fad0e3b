"""Checks of a message's arguments against the annotations of its handler."""
