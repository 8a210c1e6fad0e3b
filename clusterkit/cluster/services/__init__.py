"""Services, masters and channels: what members announce in `node.state`.

`announcements.py` publishes the values, and hides those of a dead or restarted node.
`services.py` offers and awaits services, bounds their names, and logs their changes.
`providers.py` runs their hooks, logs a failed one, and repeats it. `store_identity.py`
warns of members with another store.

`masters.py` promotes and demotes, with the pauses for both, by the rule in
`core/election.py`. `election_guard.py` holds a new node back.

`channels.py` joins and sends, bounds the patterns of clients, and logs messages that find
no room. `join_notices.py` tells peers of a join, and bounds the patterns of a node.
`core/channel_pattern.py` has the rules for names. `subscriptions.py` bounds each
handler's queue, logs its errors, and drains it at a shutdown. `kept_messages.py` keeps
the last messages for late handlers, and `kept_epochs.py` notes which master has sent
them.
"""
