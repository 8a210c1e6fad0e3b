"""Discovery: turns the addresses of nodes that sources find into members.

`auto_join.py` is `node.discovery`: it runs the sources, restarts a failed one, bounds the
dials at a time, meets, and logs `name_taken`. `candidates.py` bounds the found addresses,
and decides when each is dialled again or forgotten. `listen_address.py` checks
`discover=`, and chooses the default hosts to listen on and to advertise.
`address_check.py` tests the advertised one, and warns; `node/options.py` refuses a
wildcard. Seeds are dialled in `cluster/ring/meetings.py`.
"""
