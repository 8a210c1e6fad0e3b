"""Discovery: turns the addresses of nodes that sources find into members.

An address is only a hint: the node there has to prove the cookie before the rings unite.
The numbers of known addresses and of concurrent dials are bounded, however many addresses a
source finds. Discovery does not bring back a running node that an operator has removed,
except as docs/reference/ring.md says. Seeds are dialled by `cluster/ring/`.
"""
