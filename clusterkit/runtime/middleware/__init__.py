"""Runs middleware around the messages that it samples.

A message passes the outgoing side at its sender, and the incoming side at its handler.
Showing a message can cost more than handling it, so sampled middleware sees only some of
a busy handler's messages.
"""
