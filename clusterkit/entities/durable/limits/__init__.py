"""A host's side of limits.

`step_slot.py` lets one try wait for a slot, hold it and return it. `slot.py` is the state
of that claim. `broker.py` sends the host's requests in batches, and decides when a lease
is renewed or lost. `offers.py` tells other hosts and parked tasks of the slots that a
batch has handed out. `parked_steps.py` wakes such a task, or withdraws its requests.
`poller.py` finds the limits that are due without a request.

Who gets a slot next, and the length of a lease, are in `store/limits/rule.py`. The
numbers that a `Limit` accepts are in `actors/limits.py`.
"""
