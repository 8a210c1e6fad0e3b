"""The engine for PostgreSQL, by psycopg 3.

`engine` runs attempts, `primary` finds the server that takes writes, and `session` is one
connection to it. `exchange` runs a single statement without a thread. `plans` sends the
statements of batches through libpq, in the form that `columns` gives them.

They keep no prepared statement, lock or setting in a session that a pooler may share, so
that they work behind PgBouncer in transaction mode. psycopg's errors are never chained:
they hold the connection's parameters, with the password.
"""

from clusterkit.store.postgres.engine import MOST_CONNECTIONS, PostgresEngine

__all__ = ["MOST_CONNECTIONS", "PostgresEngine"]
