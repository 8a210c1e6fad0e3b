"""Services, masters and channels: what members announce in `node.state`.

`announcements.py` publishes the values. `services.py` offers and awaits services, and
`providers.py` runs and retries their hooks. `masters.py` holds elections by the rule in
`core/election.py`, and `election_guard.py` holds a new node back. `store_identity.py`
warns of members with another store.

`channels.py` joins and sends, and `join_notices.py` tells peers of a join.
`subscriptions.py` queues the messages for each handler, within a bound.
`kept_messages.py` keeps the last ones for late handlers, and `kept_epochs.py` notes which
master has sent them.
"""
