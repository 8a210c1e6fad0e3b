"""The watching side of feeds; a process imports it with its first subscription.

A process has one `Watcher`, a `HostStream` for each host, and a `Replica` for each feed.
A replica has one *watch*: its registration at the host, shared by all subscriptions of the
process. It keeps the events in an `UpdateBuffer`, and each subscription is a `Cursor` in
that buffer. A *position* is an epoch, which names one run of the actor, and an event number.

A cursor reads the buffer in the subscriber's own thread, without a lock or a copy. It
needs the node's thread only if its next event is gone. The trio, asyncio and blocking
interfaces differ only in how they wait.
"""
