"""The store's side of limits: which steps wait for a slot, and which hold one.

Steps on many hosts share a limit, and no host owns it. So each host runs transactions that
lock the limit's row, apply the host's requests, and hand out the free slots. A *slot* is a
permit for one try of a step. `rule.py` makes the decisions without I/O, on the few rows
that `searches.py` asks for.

A *line* is the queue of one key, such as a tenant. With `per_host`, a key has a line for each
host. A step's *ticket* is its position in its line. The lines are served round-robin, and a
line's *turn* is its position in that order. A step with a higher *priority* is served first,
whatever its ticket and its line's turn.

A backlog may be large, so searches must not scan rows that cannot be served:

- A line has no turn while it is empty, or while its key is paused or has reached `per_key`.
  If the whole limit is paused, its lines keep their turns, but get no slot; see `pauses.py`.
- The lines of a host that has reached `per_host` are not searched.
- If no host runs a step's kind of entity, the step moves with its ticket to a separate line
  for that kind. That line is searched only when the kind has a host again.
- A search by ticket or turn begins at a stored position, the *head*, to skip deleted rows.

If a step waits in a host's memory, it gets a *grant*: it holds the slot at once. Any other
step, such as one whose task is *parked* (unloaded from memory), gets an *offer*, and has to
ask again to take the slot. Grants and offers are both leases, which expire.
"""
