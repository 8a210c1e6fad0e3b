"""A host's side of limits: it gets slots for the tries of steps, and renews them.

A slot is a permit for one try. The store decides who gets a slot; see `store/limits/`. A host
sends the requests of all its steps in batches, one transaction at a time. A slot is a lease,
so the slots of a dead host become free again. A try keeps its slot while a thread that it has
started is still running.

A lost message between hosts only delays a step, because each host also polls for the
limits that are due.
"""
