"""The wire protocol without I/O: parses received bytes, builds the bytes to send.

A *handshake* proves the cookie, and begins a *session*. A session packs *records*, the
messages between nodes, into signed *frames*. The caller passes in the bytes, the time and
random numbers. docs/internals/wire-protocol.md is the specification, and `net/link.py`
explains how sessions follow each other. The rules for the values in a record are in `values/`.

A frame's length and signature are checked before it is decoded. A value that cannot be
decoded fails only its own message. Unknown fields are ignored, so that releases can work
together.
"""
