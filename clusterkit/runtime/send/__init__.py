"""The way out: calls, casts and streams from this node to any actor.

docs/internals/architecture.md follows a remote call. Other messages differ like this:

- A message to an actor of this node is not encoded, and goes straight to its mailbox.
- A cast has no pending call and no reply. It may also wait for a full mailbox, or for a
  node that is down.
- A stream opens like a call, and its handler's result is the reply.
- For an entity, a resolver names the owner of the key. Middleware sees each try.
  Just after the hosts have changed, `cast_order` may delay a message for a key that has moved.
- A call to a durable entity has a `DurableCall`, which decides whether the router
  repeats it. Only its first try can take a shortcut. A post from outside is such a call;
  a post from a turn joins that turn's commit.
- A client's resolver also fills in the connected node, and waits for one if necessary.
- Another thread encodes the arguments itself. The bridge then offers a call to the shortcut,
  and passes any other message to `try_send`. An asyncio task in the node's thread does both
  itself.

If a caller is cancelled or times out, its call is taken out of the outbox. If the call
has left, a Cancel follows it.
"""
