"""Entities: starts them at the owners of their keys, moves them, and ends them.

Begin with `activation`, which follows one key on one host from its first message to its
end. `host` creates the activations. `handover/` moves keys between hosts, and `saving/`
stores the values of entities that are not durable. `pacer` admits work in portions.

The owner of a key is computed in `core/key_placement.py`, because clients need it, too.
`host_directory` supplies the list of hosts for that.

An idle entity gives up its trio task (`hibernation`); a named actor never does. So code
of the node must not keep a reference to an entity's task after a handler, or that
entity never hibernates.
"""
