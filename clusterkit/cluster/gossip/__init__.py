"""Gossip between members: neighbours, rumours and anti-entropy.

`neighbourhood.py` chooses the members to keep links to, their number, and the partner of
each round. `rumours.py` spreads a change after a short pause; the ring's own go out from
`core/ring/step.py`. `anti_entropy.py` repairs differences in rounds, and `piggyback.py`
puts its hashes on Pings. `background.py` runs these tasks. `member_actor.py` refuses
invalid messages, and callers that are no members.
"""
