"""The roster: hosts of durable tasks find each other in their store, and agree there who works.

A host that reaches the store but no other host owns every key. If it acted on that, it would
start all tasks again that the others are running. Alone, it cannot tell whether they are dead
or only out of its sight. But all hosts share the store, so they settle that there.

**The model.** Each run of a host has one *row* (`store/host_rows.py`), which names its address
and the kinds that it *works* on. For any other kind with durable tasks, the host *waits*.

- A row does not expire. A new or waiting host *asks*: it changes its row each second. Each
  living host *answers* by changing its own. A row is deleted if it stays silent, or if its
  process has ended (`others.py`). So idle hosts write nothing, and no clocks are compared.
- A host *sees* the live members of its ring that host entities. It *misses* a working host
  that it does not see, and dials it, but only after that row has changed (`meetings.py`). No
  row changes in a copy of the store, so staging never dials production.
- A host begins to work only if it misses nobody. If a host that it has seen disappears, that
  is a *loss*. It then waits too, dials the lost host again (`losses.py`), and *votes*. If half
  of the working hosts are on its side, it deletes the rows of the lost, and goes on.
- `decision.py` has those rules as a pure function. `view.py` gathers its input, and
  `roster.py` runs it under a lock in the store.
- A waiting host stays ready, takes keys and serves callers, because the other host may be
  the broken one. `entities/kind_waits.py` says which stored work it leaves alone.

So each kind on a host goes through these phases:

    start ── misses nobody ──► works ── a loss ──► redials ──► votes ── wins ──► works
      │                          ▲                               │
      │                          │ misses nobody, or is excused  │ loses
      └──── misses a host ────► waits ◄──────────────────────────┘

**A timeline.** The machine of c loses its network, and gets the store back first:

    a and b                          the store                 c
    lose c, and dial it in vain                                loses a, b and the store
    a votes, and sees 2 of 3  ────►  c's row is deleted
    take over the tasks of c
                                     c's row: waits, asks ◄──  votes; its row is gone
    answer                    ────►  new versions         ──►  dials a and b in vain
                                                               logs `host_waits`
    see c again                      c's row: works       ◄──  sees a and b

The tasks of a and b never notice. If a and b had died, their rows would not have answered.
Then c would have deleted them, and taken over.

**The invariants.**

1. A host resumes interrupted tasks only while its row says that it works. That changes only
   under the lock, so of two hosts that do not see each other, one is first.
2. A host waits before it gets the keys of a lost host, since `HostDirectory` reports the loss
   before it changes the placement.
3. A host waits only for a row that keeps answering, and that host's side covers all keys.
   Where that is untrue, the host is *excused* from its wait: if the other host lacks one of
   its tasks, or if a working host in its sight leaves it keys.
4. A host counts another for its side only on evidence: a link, or the same losses in that
   host's row. In a large ring, a host that is cut off goes on seeing most members for long.
5. The roster only avoids needless restarts. If it errs, two hosts run a task as they would
   without it, and the entity's revision still lets only one of them commit.

docs/reference/hosts.md has the rules for operators, and their prices.
"""
