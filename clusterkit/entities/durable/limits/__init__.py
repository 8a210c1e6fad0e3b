"""A host's side of limits; `store.limits` has the rule and the tables.

Each try of a limited step asks the host's `broker` for a `slot`. The broker sends the
requests in batches, and renews the leases. `offers` tells other hosts and parked tasks of
the slots that a batch has handed out. `poller` finds the limits that are due without a request.

`step_slot` is the side of a task in memory, and `parked_steps` that of a parked one.
"""
