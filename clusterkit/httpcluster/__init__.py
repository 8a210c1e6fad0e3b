"""Clusters whose nodes reach each other only by HTTP.

Many platforms run applications that can be reached only through a web server. Their
nodes can have no links, and therefore no ring and no actors. They gossip over HTTP
instead: each node publishes its state, and knows which members are alive.
`web.create_http_cluster` starts such a node.

`creation.py` has its options, and `assembly.py` builds it. `cluster.py` is the result,
with its shutdown and its published keys (`state.py`). `members.py` bounds the number of
nodes and the longest interval, and logs members' changes and URLs that are taken or not
allowed. `core/heartbeats.py` says when a member is dead.

`gossip.py` runs the rounds, bounds their exchanges, and logs failed ones.
`peer_selection.py` picks the partners: monitors, absent nodes, and those that hear of a
shutdown. `client.py` signs requests with the node's credentials (`identity.py`), and
explains a status. `transport.py` sends them, and limits their time and size. `server.py`
picks the status, and logs what `wire/http_verifier.py` refuses.

`node_url.py` checks and normalises URLs, `url_allowlist.py` filters them, and
`master_list_adapter.py` finds more.
"""
