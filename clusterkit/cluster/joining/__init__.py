"""Discovery: turns the addresses of nodes that sources find into members.

`candidates.py` decides when a found address is dialled again or forgotten. `auto_join.py`
dials and meets. `listen_address.py` chooses the default addresses of this node, and
`address_check.py` tests the advertised one.
"""
