"""The store: versioned rows in SQLite or PostgreSQL, which outlive every node.

Loads and saves are collected in batches. Each request runs with a time limit and retries,
on an `Engine`: SQLite, PostgreSQL or the simulator.

Each value is a row of `ck_state`, with a version. A *save* replaces the row if the row
still has the expected version. A save also writes a random *stamp*. If the save is retried,
the stamp shows whether an earlier attempt has already taken effect. A deleted value leaves
a *tombstone*: a row with a version and no value.

A durable entity keeps its state in the same rows. An entity's commit is a save that also
changes other tables in the same transaction, each with a `CommitStatement`. An entity's
load is one query that also reads other tables, each with a `LoadSubquery`.

A commit has no code for the indexes that `find` uses, because each is an ordinary
expression index, which the database maintains. The expression gives a row its *position*: a
byte string that sorts in the same order as the row's indexed fields. So a page of `find` is
one range of positions.

These indexes have a cost. The database parses the whole state at each change, and
PostgreSQL does so once for each index. On PostgreSQL, a single such index also prevents
in-place (HOT) updates for all kinds of entities, which gives the vacuum more work.
"""
