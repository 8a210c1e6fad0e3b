"""Serves the feeds of a node's actors to the processes that watch them.

`runtime.watch` is the watching side. A node imports most of this package when its first
watcher connects. Begin with `FeedHost`, whose module shows the parts.

A *watch* is the subscription of one process to one feed. All subscribers in that process
share it. An *epoch* is a snapshot and the consecutively numbered events that follow it. A
new epoch begins with each *run* of the actor, that is, whenever it starts or restarts.

An event leaves only when its turn has succeeded. A watcher sees no gap: if it falls
behind the buffer, it gets a new snapshot. So a slow watcher delays no actor.
"""
