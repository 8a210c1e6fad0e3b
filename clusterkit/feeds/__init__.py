"""Serves the feeds of a node's actors to the processes that watch them.

`actors/feeds.py` declares feeds, and `runtime.watch` is the watching side. A node imports
most of this package when its first watcher connects. Begin with `host.py`, whose
docstring shows the parts.

A *watch* is the subscription of one process to one feed. All subscribers in that process
share it. An *epoch* is a snapshot and the consecutively numbered events that follow it.
A new epoch begins with each *run* of the actor, that is, whenever it starts or restarts.

`server.py` accepts the stream of a process. `subscriber_connection.py` bounds its
watches, and batches what it is sent. `watch_cursor.py` decides how a watch catches up.
`feed_source.py` follows an actor through restarts, `snapshot.py` takes the first value,
`held_events.py` awaits the turn's commit, and `topic.py` buffers the events. The sizes of
the buffers are fields of `Config`.
"""
