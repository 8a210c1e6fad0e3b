"""Locks, semaphores and jobs that one node runs, as leases in the store.

A majority vote among the ring nodes of a key cannot replace the store. While the ring
changes, nodes disagree on who the voters are, so two majorities can exist. A model had
three voters, a ttl of 5 s, and ring changes that took 30 s to spread. It had two
holders in 98 of 150 runs, in spite of margins for clock drift, and waits after restarts
and ring changes.

`lock.py` is the object that users enter, and `blocks.py` lets many enter it at once.
`grant.py` has what a block is given, and the defaults of `ttl` and `timeout`. `terms.py`
has the bounds of the arguments, and a waiter's lease.

`claim.py` joins the queue, polls, renews and releases, with the statements of
`queue_sql.py`. `lease.py` says what share of the ttl a holder trusts. `fencing_token.py`
draws the ticket, `owner.py` names the claimant, and `claim_registry.py` has a node's
claims. `status.py` reports one lock, and `listing.py` pages of locks and jobs.

For jobs and reminders, `cron_line.py` parses a cron line, and `schedule.py` computes the
due times and bounds a job's interval.
"""
