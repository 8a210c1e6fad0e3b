"""The way out: calls, casts and streams from this node to any actor.

docs/explanation/architecture.md follows a remote call. Other messages differ like this:

- A message to an actor of this node is not encoded. `process/backpressure.py` checks for
  room in the mailbox.
- A cast has no pending call and no reply. It may also wait for a full mailbox, or for a
  node that is down (`link_room.py`).
- A stream opens like a call, and its handler's result is the reply (`streams.py`).
- For an entity, the resolver `entity_router.py` names the owner of the key. Middleware
  sees each try.
- A call to a durable entity has a `DurableCall`, which decides whether the router
  repeats it. Only its first try can take a shortcut (`fastpath/durable.py`). A post from
  outside is such a call; a post from a turn joins that turn's commit (`turn_posts.py`).
- A client's resolver (`client/runtime.py`) also fills in the connected node, and waits for
  one if necessary.
- Another thread encodes the arguments itself (`wire/values/encoded.py`), and `bridge/requests.py`
  calls `try_send` for it. A cast with credit does not wait for that (`bridge/credit.py`).
- An asyncio task in the node's thread calls `try_send` itself (`aio/same_thread_bridge.py`).

If a caller is cancelled or times out, `outbound.py` takes the call out of the outbox, or
sends a Cancel if it has left.

`envelope.py` is a message on its way. `outbound.py` words `NoSuchActor` and
`CallingSelf`, and says when a loop of casts lets other tasks run. `link_room.py` ends the
wait for a full outbox with an error. `resends.py` lets the handler of a cast wait out a
full or restarting receiver. `pending_calls.py` times calls out, and says how
long before that `call_cycles.py` looks for a deadlock and words it.
`net/peer.py` says when an outbox is full, and applies `outbox_policy`.

`entity_router.py` has the redirects and the pauses between tries, also of durable calls.
`durable_call.py` says which errors repeat one call, after how many lost hosts it gives
up, and what it raises then. Its longest timeout is in `wire/durable_call.py`.
`durable_calls.py` keeps what all calls of a node share. `held_messages.py` delays a
turn's messages until the earlier turns are committed. `turn_posts.py` refuses a turn's
post with an idempotency key, with wrong arguments, or to another store.
"""
