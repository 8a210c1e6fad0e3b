"""Clients: programs that use a cluster without being a member; see `create_client`.

`creation.py` has the signature. `assembly.py` checks the options, adds the random digits
to the name, and starts and ends the parts. `client.py` has the methods.

`contact.py` chooses a node, reconnects, finds a stand-in, and has the log lines and the
error about that. It also says when to compare the sides of a partition; `partition.py`
ranks them. `view.py` keeps the members and the ring, and publishes their events.
`runtime.py` says which messages wait for a connected node.

`channels.py`, with the most patterns of one client, and `events.py` go through the
connected node. That node's side is `node/client_server.py`.
"""
