"""Requests that inspect or repair an actor or a kind, without going through its mailbox.

The commands `show` and `entity`, and the methods `find`, `keys` and `erase`, send a
request to the actor `_node` of a host. The host runs the operation inside incoming
middleware, on behalf of the tool or client that has asked.

So a request also reaches an entity that hangs or cannot load, and `show` and `find` start
none. A repair changes the row's version, so an entity on another host cannot overwrite
it.
"""
