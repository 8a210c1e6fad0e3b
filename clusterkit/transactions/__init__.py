"""Joins entities with an application's own SQL, on the application's own connections.

`using` inserts a post in a transaction of the application, so the post commits or rolls
back with it. `drivers.py` runs such a statement on each supported library.

`aio.ExactlyOnce` goes the other way. `once_table.py` commits the id of a message with the
application's SQL, in a transaction that `sources.py` begins and `postgres_guard.py`
protects.

No module imports a driver before the application has done so, and none needs a node.

`post_insert.py` builds the insert of a post. `sqlalchemy_transactions.py` and
`django_transactions.py` keep a transaction on one connection, and `sql_text.py` tells
whether a statement writes or commits. `alembic_plugin.py` hides the store's tables from
migrations.

`once_table.py` also sweeps expired ids. How long they are kept is an option in
`aio/exactly_once.py`.
"""
