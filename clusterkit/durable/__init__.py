"""Durable entities at their host: how they load, handle messages and commit.

`entities/` places and moves all entities; this package adds what makes one durable. This
package and `sagas/` form one layer, and import each other: a load resumes an entity's
tasks, and a task stores its steps through its entity's commits. In this package, only
`activation.py`, `host.py`, `loading.py` and `posts/delivery.py` import `sagas/`. The class
that users write is in `actors/durable.py`.

The state of a durable entity is one row of the store. The row has a *revision* (the
column `version`), which each commit compares and raises. So of two hosts that run the
same entity, only one can commit. A *run* of an entity lasts from a load until the
instance ends.

**A load** begins a run (`loading.py`). One query reads many entities. For each it gets the
state, the revision, and the rows of every `LoadSubquery`, such as stored answers and task
records. All of these show the store at the same moment. Then `init` runs as the first turn.

**A turn** is one run of a handler, for one message. It replaces an actor's `dispatch` and
`complete`.

1. The activation begins a `Turn`, and puts it into a context variable.
2. Middleware and the handler run. A call that has run before gets its stored answer
   instead.
3. If the handler returns, the answer and the state are encoded. If it raises, the state
   is restored, and the error becomes the answer.
4. The turn waits at the entity's *output gate* (`OutputGate`), which holds back its
   answer. The entity takes its next message meanwhile, unless the gate is full.

**A commit** makes the waiting turns durable. An entity has at most one commit in flight.

1. `committer.py` takes the waiting turns of many entities. The turns of one entity become
   one `Commit`: the last state, and the rows of every `CommitStatement`.
2. `tables.py` writes the batch in one transaction (`store/state/compare_and_set.py`). An entity's
   state and rows are written together, and only if its revision is unchanged. Turns that
   have changed nothing need only a *check*, which reads the revision.
3. The gate then *confirms* the turns: it runs their callbacks and sends their answers. If
   the commit fails, the gate fails its turns and all later ones with `NotSaved`, and ends
   the run. The next message loads the entity again.

A turn may see changes that are not committed yet. So its messages to other actors wait for
the earlier turns (`runtime/send/held_messages.py`). The turn's direct writes to the store
and its messages to channels also wait for them (`earlier_turns`).

**A feature with rows of its own**, such as `posts/`, `sagas/`, `logs.py` or
`reminders.py`, does this:

- It declares its table in `store/setup/schema.py`, and removes a key's rows in `store/erasure.py`.
- It writes through a `CommitStatement`. `Turn.add` takes a row at once, and
  `Turn.add_source` asks for rows when the commit begins.
- It acts on the outside world in `Turn.after_commit`. If the handler raises, the turn
  drops its rows, its sources and these callbacks.
- It reads through a `LoadSubquery`: with each load, or later with `Tables.read`. A later
  read must first wait for the earlier turns, because the store may not have their rows yet.
"""
