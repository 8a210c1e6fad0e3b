"""Serves the feeds of a node's actors to the processes that watch them.

`actors.feeds` declares feeds, and `runtime.watch` is the watching side. A node imports
most of this package when its first watcher connects. Begin with `host`, whose docstring
shows the parts.

A *watch* is the subscription of one process to one feed. All subscribers in that process
share it. An *epoch* is a snapshot and the consecutively numbered events that follow it.
A new epoch begins with each *run* of the actor, that is, whenever it starts or restarts.
"""
