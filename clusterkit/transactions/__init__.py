"""Joins entities with an application's own SQL, on the application's own connections.

`using` inserts a post in a transaction of the application, so the post commits or rolls
back with it. `drivers.py` runs such a statement on each supported library.

`aio.ExactlyOnce` goes the other way. `once_table.py` commits the id of a message with the
application's SQL, in a transaction that `sources.py` begins and `postgres_guard.py`
protects.

No module imports a driver before the application has done so, and none needs a node.

`drivers.py` refuses an unknown connection or autocommit for a post, and `sources.py` does
so for `ExactlyOnce`. `post_insert.py` builds the insert of a post, refuses it in a turn,
and explains a missing table or right, or a read-only transaction.

`sqlalchemy_transactions.py` and `django_transactions.py` keep a transaction on one
connection; the latter also warns of SQLite's deferred mode. `sql_text.py` tells whether a
statement writes, and has the errors for a function that commits or rolls back.
`alembic_plugin.py` hides the store's tables from migrations.

`once_table.py` also creates `ck_once`, refuses a read-only transaction, logs an early
commit on SQLite, and sweeps expired ids. How long they are kept is an option in
`aio/exactly_once.py`.
"""
