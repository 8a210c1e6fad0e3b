"""Cookies, the shared secrets of a cluster: where they are found, kept and changed.

A node reads its file again on a reload (`keyring`). Clients and tools do so before each dial
(`follower`).
"""
