"""Joins entities with an application's own SQL, on the application's own connections.

`using` inserts a post in a transaction of the application, so the post commits or rolls
back with it. `aio.ExactlyOnce` goes the other way: it commits the id of a message with
the application's SQL, so a repeated turn does not repeat that SQL.

Both need one real transaction on one connection, and refuse autocommit. No module imports
a driver before the application has done so, and none needs a node.
"""
