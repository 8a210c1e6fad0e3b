"""Entities: starts them at the owners of their keys, moves them, and ends them.

Begin with `activation.py`, which follows one key on one host from its first message to
its end. `entity_process.py` is one run of it, from the load to the last save. `host.py`
creates the activations, up to `max_entities`; further keys with casts join the waiting
list (`waiting_list.py`). `kind.py` checks the option `entities=`, and has the default of
`idle`. `passivation.py` sweeps for idle entities, and chooses those that a full host
evicts.

The owner of a key is computed in `core/key_placement.py`, because clients need it, too.
`host_directory.py` supplies the list of hosts for that, and `host_discovery.py` delays a
new host until it knows the others. `store_watch.py` decides when a host without its store
gives up its keys. `contention.py` backs off from a key that another host runs, too.

`retry_pause.py` has the doubling and the jitter of the pause after a failure, and its cap
for posts, reminders and attempts of tasks. Steps have their own cap in
`durable/tasks/steps/retry_times.py`. `pacer.py` admits due work in portions, and
`poll_batcher.py` joins the polls of all kinds.

`handover/` moves keys between hosts, and `saving/` stores the values of entities that are
not durable.

An idle entity gives up its trio task (`hibernation.py`); a named actor never does. So
code of the node must not keep a reference to an entity's task after a handler, or that
entity never hibernates.
"""
