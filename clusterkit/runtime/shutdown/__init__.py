"""How a node shuts down: its phases, its deadlines, and what becomes of each message.

A node that ends should lose no work that it has accepted. It must also end in time, before
its process manager kills it, although any handler may hang. It does not guess how fast its
handlers are, or whether it will restart: it works for as long as it may, and then gives back
what is left.

**`FINISHING`** ends each part while the parts that it needs still run.

1. The node announces its end, so that others send new work elsewhere. If no other node
   could take the work of its tasks, it waits for these tasks first.
2. Jobs, tasks with a grace period and the handlers of channels finish. They may need any actor.
   The wait for tasks puts all deadlines off. If tasks that have started meanwhile outlast the
   longest grace period, the later steps shrink by that *overtime*, to half of their time at most.
3. Entities are *handed over* to their next hosts, and the ring's hooks finish.

**`CLOSING` and `QUIETING`** let the handlers finish.

4. A *door* closes to new work: casts from other processes, from timers, and from code that
   is no handler. An actor cannot simply empty its mailbox and stop, since others may still
   cast to it. So all run until no handler is queued or at work, which is *quiescence*.

**`STOPPING` and `LEAVING`** get `drain_timeout`, but the whole shutdown gets at most 1.5
times `drain_timeout`.

5. The entities that no other host takes stop.
6. The actors stop, the last one started first; then the entities that they have started.
7. The node leaves the ring, unless it stays a member for its restart. It does so this
   late because a node outside of the ring reaches nobody.
8. The links send what is queued, and say Bye.

The states of entities whose handlers still run after step 6 are saved or handed over. That
goes on for as long as it advances, and may put off the end (`entities/handover/rescue.py`).

A node with a store then gives its last writes a quarter of `drain_timeout`. It also waits
for a job's thread, without a limit, since nothing can cancel a thread (`composition/parts.py`).

**Casts and calls.** A call that comes too late is refused, and its caller learns that. The
sender of a cast has gone on, so the cast itself must be saved. An entity's casts move with
it. Otherwise a peer's casts go back to that peer, which holds them until this node is back.

**A timeline.** `drain_timeout` is 10 s, and steps 1 to 3 take no time. One actor has a long
backlog from peers, and another hangs in the handler of a cast:

    0 s                   The door closes. All actors run. New casts of peers are held.
    4.5 s    watches_at   The node notes which handlers are at work.
    7.5 s    returns_at   The backlog goes back, and so does each later cast behind it.
                          A job would be cancelled now.
    9 s      finished_by  The actors stop in order, and none waits for the one that hangs.
    12.84 s  hurries_at   Concurrent handlers and promised answers would be given up.
    13.8 s   cuts_at      The one that hangs is cut.
    15 s     stopped_by   At the latest, the links close.

A step without a deadline of its own gets half of the time that is left.

**The cut.** An actor that outlasts its time is treated as if it had stopped. Its callers
get `ActorDown`, its monitors fire, and its `terminate` does not run. Its task is cancelled
only with the node. A second signal cuts the whole shutdown: `in_foreground` then skips the
remaining steps, as a crash would.

**The invariants.**

- No step waits without a deadline.
- A cast is handled, passed on, returned or counted as lost.
- Nothing overtakes a peer's cast that the door holds, or that has gone back.
- One caller at a time takes the steps, and the others wait for it. If it is cancelled, the
  next one begins again, so each step must be safe to repeat.

Read `phases.py` and `timetable.py` first: they decide, without a clock or I/O. `machine.py`
has the phase, waits for quiescence and stops the actors. `door.py` holds messages back, and
keeps a record of each actor, which is in `ending_actor.py`. `node/shutdown.py` takes the eight
steps, since it knows the parts above the runtime. The handover is in `entities/handover/`.
`departures.py` has what a node sees of the shutdowns of its peers.
"""
