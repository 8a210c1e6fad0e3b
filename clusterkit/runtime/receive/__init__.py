"""The way in: records from other nodes, to mailboxes and waiting callers.

`inbound.py` delivers or refuses each record, and `streams.py` those of streams.
`inbound.py` also hears what became of this node's own messages. So it words `NodeDown`
for a lost peer, remembers Chokes, and publishes and logs `undelivered` and `refused`.

`open_calls.py` tracks a call until its answer. It refuses calls beyond `inbound_calls`,
and words `ActorDown` for an actor that has stopped. `answer_batch.py` says how long
answers wait to share a frame. `door.py` keeps new work out of an ending node,
while `quiescence.py` waits for its casts.
`restart_casts.py` returns casts to their senders in a shutdown, and keeps them for their
actors after a restart. Both hold casts in `held_casts.py`.
"""
