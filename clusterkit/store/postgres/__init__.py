"""The engine for PostgreSQL, by psycopg 3.

It follows the server that takes writes, through failovers. It keeps no prepared
statement, lock or setting in a session that a pooler may share, so it works behind
PgBouncer in transaction mode.

No other package imports psycopg. Its errors are never chained: they hold the connection's
parameters, with the password.
"""

from clusterkit.store.postgres.engine import MOST_CONNECTIONS, PostgresEngine

__all__ = ["MOST_CONNECTIONS", "PostgresEngine"]
