"""Joins entities with an application's own SQL, on the application's own connections.

`using` inserts a post in a transaction of the application, so the post commits or rolls
back with it. `drivers` runs such a statement on each supported library.

`aio.ExactlyOnce` goes the other way. `once_table` commits the id of a message with the
application's SQL, in a transaction that `sources` begins and `postgres_guard` protects.

No module imports a driver before the application has done so, and none needs a node.

`post_insert` builds the insert of a post. `sqlalchemy_transactions` and `django_transactions`
keep a transaction on one connection, and `sql_text` tells whether a statement writes or
commits. `alembic_plugin` hides the store's tables from migrations.
"""
