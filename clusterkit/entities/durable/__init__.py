"""Durable entities at their host: turns, commits, answers and posts.

A *turn* is the handling of one message. For a durable entity, these steps take the
place of `dispatch` and `complete`:

- `activation` begins a `Turn`, and puts it into a context variable (`actors.turn`).
- `outcome` runs middleware and the handler. It encodes the answer and the state, or
  undoes the turn.
- `gate` holds the turn. The entity takes its next message, unless too much waits for
  the next commit.
- `committer` commits the waiting turns of all entities in one batch, through `tables`.
- `gate` then runs the callbacks and sends the answers. After a failure it refuses all
  turns of this run with `NotSaved`, and ends the entity.

A post from outside is a turn without a handler; `outside_posts` lets it pass a running
one. `late_restart` lets the tasks of an entity outlast a crash. `revalidation` ends the
entities that another node has changed. `creation` and `deletion` have the rules for a key
without a value.

Anything else joins a commit through the `Turn`: `add` takes a row, `add_source` asks
for rows when the commit begins, and `after_commit` takes a callback. An undo drops all
three.

A turn is *held* while earlier changes wait at the gate. Its messages wait then, too
(`runtime.send.held_messages`). Writes to the store and messages to channels await
`earlier_turns`.
"""
