"""Locks, semaphores and jobs that one node runs, as leases in the store.

A *claim* takes a ticket in the lock's queue, and the ticket is its fencing token. The
holder renews its lease, and trusts it for less time than the store grants.

A majority vote among the ring nodes of a key cannot replace the store. While the ring
changes, nodes disagree on who the voters are, so two majorities can exist. A model had
three voters, a ttl of 5 s, and ring changes that took 30 s to spread. It had two
holders in 98 of 150 runs, in spite of margins for clock drift, and waits after restarts
and ring changes.
"""
