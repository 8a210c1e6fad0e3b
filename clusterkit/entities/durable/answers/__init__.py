"""Deduplication: the stored answers by which a repeated call takes effect only once.

A caller repeats a call whose answer it has not received. All *attempts* of a call have
the same caller id and call number (`CallAttempt`). The `DeduplicationCache` refuses an
attempt, gives it the stored answer, or lets it run. A new answer is committed together
with the changes of its turn.

The store has a row for each caller (`CallerRow`), and one for each idempotency key
(`IdempotencyKeys`). A caller sends its *low-water mark*, the lowest call number that it
still awaits, and the answers below that are dropped. A call also has an *end*, a time
after which the entity refuses it. Its answer expires then, and `expiry.py` deletes it.

A load grows with the number of processes that have changed the entity in the last ten
minutes. Each takes about 450 bytes of memory beside its answers. An idle entity with a
small state takes about 1.5 kB in all.

While `pg_dump` or a long transaction holds a snapshot, PostgreSQL keeps each old version of
a state and of its answers, and every commit reads past them. With 64 accounts on
PostgreSQL 15, the server's CPU time for a transfer had doubled after 100 transfers for each
account, and kept rising.

`call_attempt.py` unwraps an attempt, and computes a call's `message_id`.
`deduplication_cache.py` decides whether it runs, and which outcomes an idempotency key
keeps; it raises `KeyReused`. `digest.py` says which arguments count as the same for that.
`caller_row.py` has the answers of one caller, and `idempotency_keys.py` reads and caches
the rows of keys. `statements.py` has their SQL, with the most keys of a load. `expiry.py`
also says how often a host prunes.

How long an idempotency key lasts is in `store/answer_rows.py`, with the format of the
rows. Its length, and how long other answers stay, are in `wire/durable_call.py`.
"""
