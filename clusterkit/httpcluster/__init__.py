"""Clusters whose nodes reach each other only by HTTP.

Many platforms run applications that can be reached only through a web server. Their
nodes can have no links, and therefore no ring and no actors. They gossip over HTTP
instead: each node publishes its state, and knows which members are alive.
`web.create_http_cluster` starts such a node.

`creation.py` has its options, `assembly.py` builds it, and `cluster.py` is the result,
with `members.py` and `state.py`. `gossip.py` runs the rounds, and `peer_selection.py`
picks their partners. `client.py` signs requests with the node's credentials
(`identity.py`), `transport.py` sends them, and `server.py` answers. `node_url.py`
normalises URLs, `url_allowlist.py` filters them, and `master_list_adapter.py` finds more.
"""
