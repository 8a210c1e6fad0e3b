"""The way in: records from other nodes, to mailboxes and waiting callers.

`inbound.py` delivers or refuses each record, and `streams.py` those of streams.
`open_calls.py` tracks a call until its answer, and `answer_batch.py` lets answers share a
frame. `restart_casts.py` deals with casts that arrive while the node restarts.
"""
