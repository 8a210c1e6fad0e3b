"""The engine for PostgreSQL, built on psycopg 3.

The engine follows the primary server through failovers. It keeps no prepared statement,
lock or setting in a session that a pooler may share, so it works behind PgBouncer in
transaction mode.

No other package imports psycopg. psycopg's errors are never chained to clusterkit's errors,
because they hold the connection's parameters, including the password.
"""

from clusterkit.store.postgres.engine import MOST_CONNECTIONS, PostgresEngine

__all__ = ["MOST_CONNECTIONS", "PostgresEngine"]
