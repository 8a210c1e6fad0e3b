"""The store: versioned rows in SQLite or PostgreSQL, which outlive every node.

Loads and saves are collected in batches. Each request runs with a time limit and retries,
on an `Engine`: SQLite, PostgreSQL or the simulator.

Each value is a row of `ck_state`, with a version. A *save* replaces the row if it still
has the expected version. It also writes a random *stamp*, by which a retry recognises
that its first attempt has taken effect. A deleted value leaves a *tombstone*: a row with
a version and no value.

A durable entity uses the same rows. Its commit is a save that also changes other tables,
each by a `CommitStatement`, in the same transaction. Its load is one query that also
reads other tables, each by a `LoadSubquery`.

A commit does not know of indexes. Each is the database's own index on one expression,
which gives a row its *position*: bytes that sort as its fields do. So a page of `find` is
one range of positions. The database parses the whole state at each change, on PostgreSQL
once for each index. There any index also ends the updates in place for all kinds, which
gives the vacuum more work.
"""
