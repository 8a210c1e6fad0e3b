"""Clients: programs that use a cluster without being a member; see `create_client`.

`creation.py` has the options, `assembly.py` starts the parts, and `client.py` has the
methods. `contact.py` chooses a node and reconnects, and `partition.py` chooses a side
after a split. `view.py` keeps the members and the ring. `runtime.py` routes messages;
`channels.py` and `events.py` go through the connected node. That node's side is
`node/client_server.py`.
"""
