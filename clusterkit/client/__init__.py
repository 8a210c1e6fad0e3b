"""Clients: programs that use a cluster without being a member; see `create_client`.

A client has no listener, no actors and no place in the ring. It keeps a connection to one
node, from which it learns the members, events and messages of channels. Its calls go
directly to the actor's node.

What a client has sent and is not answered fails when the connection ends, unless the removal of
a cookie has ended it (`net/removed_cookies.py`).
"""
