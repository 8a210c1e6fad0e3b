"""The way out: calls, casts and streams from this node to any actor.

docs/explanation/architecture.md follows a remote call. Other messages differ like this:

- A message to an actor of this node is not encoded. `process.backpressure` checks for
  room in the mailbox.
- A cast has no pending call and no reply. It may also wait for a full mailbox, or for a
  node that is down (`link_room`).
- A stream opens like a call, and its handler's result is the reply (`streams`).
- For an entity, the resolver `entity_router` names the owner of the key. Middleware
  sees each try.
- A call to a durable entity has a `DurableCall`, which decides whether the router
  repeats it. Only its first try can take a shortcut (`fastpath.durable`). A post from
  outside is such a call; a post from a turn joins that turn's commit (`turn_posts`).
- A client's resolver (`client.runtime`) also fills in the connected node, and waits for
  one if necessary.
- Another thread encodes the arguments itself (`wire.values.encoded`), and `bridge.requests`
  calls `try_send` for it. A cast with credit does not wait for that (`bridge.credit`).
- An asyncio task in the node's thread calls `try_send` itself (`aio.same_thread_bridge`).

If a caller is cancelled or times out, `outbound` takes the call out of the outbox, or
sends a Cancel if it has left.
"""
