"""Clusters whose nodes reach each other only by HTTP.

Many platforms run applications that can be reached only through a web server. Their
nodes can have no links, and therefore no ring and no actors. They gossip over HTTP
instead: each node publishes its state, and knows which members are alive.
`web.create_http_cluster` starts such a node.

Requests and answers are signed with keys from the cookie. Members publish their own URLs,
so a node sends only to servers that its options or its master list allow.
"""
