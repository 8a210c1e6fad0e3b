"""Gossip between members: neighbours, rumours and anti-entropy.

`neighbourhood.py` chooses the members to keep links to, and their number. `rumours.py`
spreads a change at once. `anti_entropy.py` repairs differences in rounds, and
`piggyback.py` puts its hashes on Pings. `background.py` runs these tasks, and
`member_actor.py` refuses callers that are no members.
"""
