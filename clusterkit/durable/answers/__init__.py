"""Deduplication: the stored answers by which a repeated call takes effect only once.

A caller repeats a call whose answer it has not received. All *attempts* of a call have
the same caller id and call number (`CallAttempt`). The `DeduplicationCache` refuses an
attempt, gives it the stored answer, or lets it run. A new answer is committed together
with the changes of its turn.

The store has a row for each caller (`CallerRow`), and one for each idempotency key
(`IdempotencyKeys`). A caller sends its *low-water mark*, the lowest call number that it
still awaits, and the answers for lower numbers are dropped. A call also has an *end*, a
time after which the entity refuses it. Its answer expires then, and `expiry.py` deletes it.

The data that an entity loads grows with the number of calling processes that have changed
it in the last ten minutes. Each such caller takes about 450 bytes of memory, plus its
answers. An idle entity with a small state takes about 1.5 kB in all.

While `pg_dump` or a long transaction holds a snapshot, PostgreSQL keeps each old version of
a state and of its answers, and every commit has to skip over those versions. With 64
accounts on PostgreSQL 15, the server's CPU time for a transfer had doubled after 100
transfers for each account, and kept rising.
"""
