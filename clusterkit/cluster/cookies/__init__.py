"""Cookies, the shared secrets of a cluster: where they are found, kept and changed.

`keyring.py` is `node.cookies`: it reloads or replaces a node's cookies, and refuses a
change that would cut the node off. Clients and tools read their file before each dial
(`follower.py`).

`lookup.py` has the order of argument, variables and default file. It also makes new
cookies, and fingerprints. `file.py` has the file's format and permissions, the most
cookies at a time, and the steps of a rotation. `wire/seal.py` turns a cookie into a key.
"""
