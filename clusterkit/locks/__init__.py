"""Locks, semaphores and jobs that one node runs, as leases in the store.

A majority vote among the ring nodes of a key cannot replace the store. While the ring
changes, nodes disagree on who the voters are, so two majorities can exist. A model had
three voters, a ttl of 5 s, and ring changes that took 30 s to spread. It had two
holders in 98 of 150 runs, in spite of margins for clock drift, and waits after restarts
and ring changes.

`lock.py` is the object that users enter, and `blocks.py` lets many enter it at once.
`grant.py` has `Grant` and `JobRun`, and the defaults of `ttl` and `timeout`. `terms.py`
bounds a ttl and a semaphore's size, and has a waiter's lease.

`claim_registry.py` has a node's claims. It raises `LockTimeout` after a wait, and
`LockHeld` for a nested block. `claim.py` joins the queue, polls, renews and releases; it
has these intervals, and the log events of locks. `queue_sql.py` decides who is granted,
and has `SizeDiffers`. `lease.py` says what share of the ttl a holder trusts, and raises
`LockLost`. `fencing_token.py` draws the ticket, and `owner.py` names the claimant.
`status.py` reports one lock, and `listing.py` reads pages of locks and jobs.

For jobs and reminders, `cron_line.py` parses a cron line and its nicknames. `schedule.py`
parses a time of day and a zone, computes the due times, also across daylight saving, and
bounds a job's interval.
"""
