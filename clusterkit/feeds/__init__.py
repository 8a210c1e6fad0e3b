"""Serves the feeds of a node's actors to the processes that watch them.

`actors/feeds.py` declares feeds, and `runtime.watch` is the watching side. A node imports
most of this package when its first watcher connects. Begin with `host.py`, whose
docstring shows the parts.

A *watch* is the subscription of one process to one feed. All subscribers in that process
share it. An *epoch* is a snapshot and the consecutively numbered events that follow it.
A new epoch begins with each *run* of the actor, that is, whenever it starts or restarts.

`server.py` accepts the stream of a process. `subscriber_connection.py` bounds its watches
and their `who` names, batches what it is sent, and refuses a snapshot or event that is
too large for it. `host.py` admits each watch through middleware, drops old events, and
logs `snapshot_failed`.

`feed_source.py` follows an actor through restarts, and says how often watchers may start
an entity. `snapshot.py` takes the first value, and words the error for an unknown feed.
`held_events.py` awaits the turn's commit. `topic.py` buffers the events, chooses between
a replay and a snapshot for a watcher that comes back, and makes `WatchersChanged`.
`watch_cursor.py` has a watch's position, and asks for a snapshot if it falls behind. The
sizes of the buffers are fields of `Config`.
"""
