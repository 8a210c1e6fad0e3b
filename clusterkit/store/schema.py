"""The tables of a store: their SQL, their creation, and the check of their format."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.errors import StoreError
from clusterkit.store.dialect import TABLES

if TYPE_CHECKING:
    from clusterkit.store.dialect import Dialect
    from clusterkit.store.engine import Transaction

FORMAT: Final = 1
"""The version of the tables and of the values in them."""

_CREATE: Final = """\
create table ck_format (
  version {i} not null primary key,
  id {t} not null
){strict};
create table ck_state (
  kind {t} not null,
  key {t} not null,
  version {i} not null,
  stamp {i} not null,
  value {b},
  primary key (kind, key)
){large};
create index ck_state_deleted on ck_state (kind, key) where value is null;
create table ck_lock (
  name {t} not null primary key,
  size {i} not null,
  last {i} not null
){strict};
create table ck_claim (
  name {t} not null,
  ticket {i} not null,
  owner {t} not null,
  weight {i} not null,
  ttl {i} not null,
  expires {i} not null,
  primary key (name, ticket)
){strict};
create table ck_reminder (
  kind {t} not null,
  key {t} not null,
  name {t} not null,
  due {i} not null,
  every {i} not null,
  stamp {i} not null,
  retry {i} not null,
  primary key (kind, key, name)
){strict};
create index ck_reminder_retry on ck_reminder (kind, retry)"""

CRON: Final = "/cron"
NEXT: Final = "/next"
"""Follow an entity's kind in the extra rows of its reminders. No kind of an entity has a
slash."""

SEPARATOR: Final = "\n"
"""Stands between key and name in the key of an extra row. Neither can contain it."""

_RANDOM_ID: Final = {
    "sqlite": "lower(hex(randomblob(16)))",
    "postgresql": "md5(gen_random_uuid()::text)",
}
_EXISTS: Final = {
    "sqlite": "select 1 from sqlite_schema where name = 'ck_format'",
    # Not to_regclass: its cache may miss what was created while this one waited.
    "postgresql": """
        select 1 from pg_tables where tablename = :table and case when :schema = ''
        then schemaname = any(current_schemas(false)) else schemaname = :schema end""",
}
_CREATION_LOCK: Final = int.from_bytes(b"clustkit")


def script(dialect: Dialect) -> str:
    """Return the SQL that creates a store, for an administrator."""
    schema = [f'create schema if not exists "{dialect.schema}"'] * bool(dialect.schema)
    tables = map(dialect.render, _statements(dialect))
    return "\n".join(f"{text};" for text in ("begin", *schema, *tables, "commit"))


def prepare(transaction: Transaction, store: str) -> str:
    """Create the tables if there are none, check them, and return the store's id.

    Args:
        transaction: Runs the statements.
        store: The store's location, for messages.

    Raises:
        StoreError: The store has another format, or cannot hold all text.
    """
    if transaction.dialect.engine == "postgresql":
        _check_encoding(transaction, store)
    if not exists(transaction):
        _create(transaction)
    found = transaction.execute("select version, id from ck_format order by 1 desc")
    if not found or found[0][0] < FORMAT:
        raise StoreError(
            f"the store {store} has no valid row in "
            f"{transaction.dialect.qualified('format')}; restore it from a backup, or "
            "run the insert that `cluster-cli store sql` prints"
        )
    if found[0][0] > FORMAT:
        raise StoreError(
            f"the store {store} has format {found[0][0]}, and this release reads format "
            f"{FORMAT}; upgrade clusterkit on this node"
        )
    _check_rights(transaction)
    return str(found[0][1])


def exists(transaction: Transaction) -> bool:
    """Return whether the tables have been created."""
    dialect = transaction.dialect
    names = {"table": f"{dialect.prefix}format", "schema": dialect.schema}
    return bool(transaction.execute(_EXISTS[dialect.engine], **names))


def _statements(dialect: Dialect) -> list[str]:
    statements = _CREATE.split(";\n")
    if dialect.engine == "postgresql":
        # An index that depends on `value` would make each save write to all indexes.
        # SQLite needs it, because a sweep that scans the table holds up all writers.
        statements = [text for text in statements if "ck_state_deleted" not in text]
    row = f"({FORMAT}, {_RANDOM_ID[dialect.engine]})"
    return [*statements, f"insert into ck_format (version, id) values {row}"]  # noqa: S608


def _create(transaction: Transaction) -> None:
    dialect, execute = transaction.dialect, transaction.execute
    if dialect.engine == "postgresql":
        execute("select pg_advisory_xact_lock(:number)", number=_CREATION_LOCK)
        if exists(transaction):
            return
        # "if not exists" needs the right to create, even if there is nothing to do.
        known = "select 1 from pg_namespace where nspname = :name"
        if dialect.schema and not execute(known, name=dialect.schema):
            execute('create schema "{schema}"')
    for statement in _statements(dialect):
        execute(statement)


def _check_encoding(transaction: Transaction, store: str) -> None:
    [(encoding,)] = transaction.execute("show server_encoding")
    if encoding not in {"UTF8", "SQL_ASCII"}:
        raise StoreError(
            f"the store {store} has the encoding {encoding}, which cannot hold every "
            "key; use a database with the encoding UTF8"
        )


def _check_rights(transaction: Transaction) -> None:
    """Write nothing to each table, so that a refusal comes now and not at a save."""
    for name in TABLES[1:]:
        column = "key" if name == "state" else "name"
        for statement in (
            "insert into ck_{0} select * from ck_{0} where false",
            "update ck_{0} set {1} = {1} where false",
            "delete from ck_{0} where false",
        ):
            transaction.execute(statement.format(name, column))
