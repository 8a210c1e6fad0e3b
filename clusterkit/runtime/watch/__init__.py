"""The watching side of feeds; a process imports it with its first subscription.

A process has one `Watcher`, a `HostStream` for each host, and a `Replica` for each feed.
A replica has one *watch*: its registration at the host, shared by all subscriptions of the
process. It keeps the events in an `UpdateBuffer`, and each subscription is a `Cursor` in
that buffer. A *position* is an epoch, which names one run of the actor, and an event number.

A cursor reads the buffer in the subscriber's own thread, without a lock or a copy. It needs
the node's thread only if its next event is gone. The trio, asyncio and blocking interfaces
differ only in how they wait: see `subscription` in `actors`, `aio` and `blocking`.

`watcher.py` finds a feed's host. It says which errors end a subscription, has the backoff
after the others, and logs `feed_not_decoded`. `host_stream.py` sends the watches.
`replica.py` decodes events into the update buffer (`update_buffer.py`), makes their ids,
and says for how long new subscribers reuse a snapshot. `cursor.py` opens one
subscription, with its timeout and its refusals, and hands it the updates.
"""
