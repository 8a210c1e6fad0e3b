"""Cookies, the shared secrets of a cluster: where they are found, kept and changed.

A node reads its file again on a reload (`keyring.py`). Clients and tools do so before
each dial (`follower.py`).

`lookup.py` has the order of argument, environment and file, and makes new cookies.
`file.py` has the file's format, its permissions, and the steps of a rotation.
"""
