"""Entities: starts them at the owners of their keys, moves them, and ends them.

A *host* is a node that runs entities. Each node and client computes a key's owner from
what the hosts announce. On the owner, an `Activation` follows the key from its first message
to its end; begin with that class. Its subclasses load and store the state: `PlainActivation`
for an entity that is not durable, and `DurableActivation`, in `durable/`, for one that is.

Before a host starts a key, it asks the hosts that may still have it. So a key has one
activation while the hosts reach each other. In a partition it may have two, and the
store's version lets only one of them save.

An idle entity gives up its trio task; a named actor never does. So code of the node must
not keep a reference to an entity's task after a handler, or that entity never hibernates.
"""
