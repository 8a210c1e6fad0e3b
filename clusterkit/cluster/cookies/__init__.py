"""Cookies, the shared secrets of a cluster: where they are found, kept and changed.

A node dials with its first cookie and accepts all of them, so a cluster can change its
cookie in steps. A cookie is never sent; nodes compare fingerprints. An invalid change is
refused as a whole, and no change affects an open session.
"""
