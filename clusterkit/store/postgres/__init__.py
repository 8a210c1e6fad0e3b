"""The engine for PostgreSQL, by psycopg 3.

`engine.py` runs attempts, `primary.py` finds the server that takes writes, and
`session.py` is one connection to it. `exchange.py` runs a single statement without a
thread. `plans.py` sends the statements of batches through libpq, in the form that
`columns.py` gives them.

They keep no prepared statement, lock or setting in a session that a pooler may share, so
that they work behind PgBouncer in transaction mode. psycopg's errors are never chained:
they hold the connection's parameters, with the password.

The number of connections, and how long the last idle one stays, are in `engine.py`.
"""

from clusterkit.store.postgres.engine import MOST_CONNECTIONS, PostgresEngine

__all__ = ["MOST_CONNECTIONS", "PostgresEngine"]
