"""The store: versioned rows in SQLite or PostgreSQL, which outlive every node.

`store.py` and `table.py` are what users call. `rows.py` collects their loads and saves in
batches. `database.py` runs each request with a time limit and retries, through the
interface in `engine.py`: on `sqlite.py`, `postgres/` or the simulator. `schema.py` has
the SQL that creates all tables, also those of durable entities, and `sweep.py` deletes
expired claims and outcomes, unused locks and old tombstones.

Each value is a row of `ck_state`, with a version. A *save* replaces the row if it still
has the expected version (`compare_and_set.py`). It also writes a random *stamp*, by which
a retry recognises that its first attempt has taken effect. A deleted value leaves a
*tombstone*: a row with a version and no value.

A durable entity uses the same rows. Its commit is a save that also changes other tables,
each by a `CommitStatement`, in the same transaction. Its load is one query that also
reads other tables, each by a `LoadSubquery` (`load_query.py`).

A commit does not know of indexes (`indexes.py`). Each is the database's own index on one
expression, which gives a row its *position*: bytes that sort as its fields do. So a page
of `find` is one range of positions (`pages.py`). The database parses the whole state at
each change, on PostgreSQL once for each index. There any index also ends the updates in
place for all kinds, which gives the vacuum more work.

**Values.** `store.py` refuses reserved kinds, and logs `value_unchecked` and what a save
or an erasure leaves out. `rows.py` bounds the length of kinds and keys, raises `Stale`,
and repeats an `update`. `scan.py` has the pages of a table's `keys`, `values` and
`items`. How long a tombstone or an unused lock stays is in `compare_and_set.py`.

**Requests.** `location.py` parses the URL, and has the default prefix. `dialect.py`
renders SQL and table options for each engine. `batch.py` bounds a batch and its queue.
`database.py` has the pauses between retries, raises `StoreDown`, logs and probes an
outage, and makes reads wait for the standby; `time_limit.py` is only its timer. `pool.py`
closes spare connections. `sqlite.py` has the oldest version of SQLite, its pragmas, lock
files and errors.

**Schema.** `schema.py` also writes the script of `store sql`, and checks the format, the
encoding and the rights at a start. `check.py` runs `store check`, and `risks.py` has the
warnings that it shares with a node.
`index_build.py` builds an index under load and logs that, and `sequences.py` repairs ids
that lag. `sql_views.py` has the view `ck_entity`, and functions such as `ck_position`.

**Durable rows.** `statements.py` defines `CommitStatement` and `LoadSubquery`.
`answer_rows.py` has the format of answers, what an erasure leaves of them, and the
lifetime of idempotency keys. `erasure.py` removes a key from all tables.

**Time.** `store_clock.py` estimates the store's time. `clock_guard.py` decides whether it
has jumped, and how long a new time must hold. `lease_clock.py` times leases on SQLite.
"""
