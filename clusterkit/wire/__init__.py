"""The wire protocol without I/O: parses received bytes, builds the bytes to send.

**Connections.** `handshake.py` agrees on the version and the keys, with the fields of
`handshake_messages.py`. `session.py` then batches, acknowledges and pings. `frame.py`
cuts the bytes, `seal.py` signs them, and `traffic.py` counts them. `resume.py` continues
the numbering on a new connection.

**Records.** `messages.py` lists their kinds and fields, `codec.py` encodes them, and
`validation.py` bounds their depth. `outbox.py` queues each as an entry
(`outbox_entry.py`). `burst.py` joins similar casts. `bulk.py` splits a large record, and
`reassembly.py` joins it again. `receiver.py` checks what arrives, and `peer_ending.py`
notes the actors that have ended.

**Features.** `durable_call.py` has the header of a call to a durable entity: how long it
is repeated, how long its answer stays, and the length of an idempotency key. `feeds.py`
has the items of a watch, and `stream_flow_control.py` the credit of streams.

**Without a link.** `beacon.py` and `http_message.py` have these formats.
`beacon_verifier.py` and `http_verifier.py` decide which to accept.
"""
