"""Creates the tables of `schema` in a store, and checks their format and this user's rights.

`script` has the same statements for an administrator.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from clusterkit.errors import ConfigError, StoreError, StoreReadOnly
from clusterkit.store.dialect import LIMIT_TABLES, PAUSE_TABLES, TABLES
from clusterkit.store.setup import sequences, sql_views as view
from clusterkit.store.setup.migrations import MIGRATIONS, NUMBER_ROW, Migration
from clusterkit.store.setup.risks import alembic_warnings
from clusterkit.store.setup.schema import (
    CREATE_BASIC,
    DURABLE,
    EXPIRES_INDEX,
    FORMAT,
    FROM_SQL_INDEX,
    INTENTS,
    LIMITS,
    LOGS,
    NUMBER_INDEX,
    OUTCOMES,
    SQL_ID_INDEX,
    TASKS,
    Addition,
)
from clusterkit.store.tasks.indexes import (
    ACTIVE_INDEX,
    ALARM_INDEX,
    FAILING_INDEX,
    LINE_INDEX,
    PARKED_INDEX,
)

if TYPE_CHECKING:
    from clusterkit.store.dialect import Dialect
    from clusterkit.store.engine import Transaction
    from clusterkit.store.search.indexes import TableIndex

_VERSION: Final = "select version from ck_state where kind = '_format' and key = :key"
_RANDOM_ID: Final = {
    "sqlite": "lower(hex(randomblob(16)))",
    "postgresql": "md5(gen_random_uuid()::text)",
}
_MAY_WRITE: Final = """
select bool_and(has_table_privilege(name, privilege))
from unnest(:tables::text[]) name, unnest('{{select,insert,update,delete}}'::text[]) privilege"""
_EXISTS: Final = {
    "sqlite": "select 1 from sqlite_schema where name = :table",
    # `to_regclass` would not do: its cache may miss a table that was created while this
    # transaction waited for a lock.
    "postgresql": """
        select 1 from pg_tables where tablename = :table and case when :schema = ''
        then schemaname = any(current_schemas(false)) else schemaname = :schema end""",
}
# Alembic's table may have another name, but its column has not.
_HAS_ALEMBIC: Final = {
    "sqlite": "select 1 from sqlite_schema where name = 'alembic_version' "
    "or sql like '%version_num varchar(32)%'",
    # In any schema: with `include_schemas`, Alembic drops the tables of all of them.
    "postgresql": "select 1 from pg_tables where tablename = 'alembic_version' union all "
    "select 1 from pg_attribute where attname = 'version_num' and atttypmod = 32 + 4",
}
_MAY_CREATE: Final = """
select has_schema_privilege(coalesce(nullif(:schema, ''), current_schema()), 'create')"""
_CREATION_LOCK: Final = int.from_bytes(b"clustkit")


def script(dialect: Dialect) -> str:
    """Return the SQL that creates a store, for an administrator.

    The first transaction creates the basic tables. Each further transaction has one
    `Addition` or `Migration`, and can also be run by itself on an older store. The script
    for SQLite has no migrations, because any host may migrate a SQLite store, and because
    SQLite's migration statements fail if they are run twice.
    """
    schema = [f'create schema if not exists "{dialect.schema}"'] * bool(dialect.schema)

    def transaction(*statements: str) -> str:
        return "\n".join(f"{text};" for text in ("begin", *statements, "commit"))

    def added(addition: Addition) -> str:
        text = transaction(*map(dialect.render, addition.statements()))
        return re.sub(r"(?m)^create (table|index)", r"\g<0> if not exists", text)

    def indexed(*indexes: TableIndex) -> str:
        texts = (index.create(dialect.engine, concurrently=False) for index in indexes)
        return "\n".join(f"{dialect.render(text)};" for text in texts)

    parts = (
        transaction(*schema, *map(dialect.render, _statements(dialect))),
        f"-- For durable entities; an older store needs only this part.\n{added(DURABLE)}",
        f"-- For their durable tasks; a store that has the rest needs only this part.\n{added(TASKS)}",
        f"-- For their logs; a store that has the rest needs only this part.\n{added(LOGS)}",
        f"-- For ExactlyOnce in reminders and hooks; likewise.\n{added(INTENTS)}",
        f"-- For the outcomes of tasks; likewise.\n{added(OUTCOMES)}\n{indexed(*OUTCOMES.indexes)}",
        f"-- For the limits of steps; likewise.\n{added(LIMITS)}\n{indexed(*LIMITS.indexes)}",
        (
            "-- For expired answers; in a PostgreSQL store that is in use, write `create "
            f"index concurrently`.\n{indexed(EXPIRES_INDEX)}"
        ),
        f"-- For posts from SQL; likewise.\n{indexed(FROM_SQL_INDEX, SQL_ID_INDEX)}",
        f"-- For the view of logs; likewise.\n{indexed(NUMBER_INDEX)}",
        f"-- For parked tasks and failing steps; likewise.\n{indexed(ACTIVE_INDEX, FAILING_INDEX, PARKED_INDEX, ALARM_INDEX)}",
        f"-- For the metric of lines; likewise.\n{indexed(LINE_INDEX)}",
    )
    migrations = (
        f"-- Migration {one.number}, for {one.users}; it may be repeated.\n"
        + transaction(dialect.render(one.for_postgresql()))
        for one in MIGRATIONS
        if dialect.engine == "postgresql"
    )
    return "\n\n".join((*parts, *migrations))


def prepare(transaction: Transaction, store: str) -> str:
    """Create the tables if there are none, check them, and return the store's id.

    Args:
        transaction: Runs the statements.
        store: The store's location, for messages.

    Raises:
        ConfigError: An Alembic that would drop the store manages its database.
        StoreError: The store has another format, or cannot hold all text.
    """
    _check_alembic(transaction)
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
    _check_rights(transaction, TABLES[1:])
    return str(found[0][1])


def prepare_addition(
    addition: Addition, transaction: Transaction, store: str, *, dry_run: bool = False
) -> None:
    """Add tables if the store lacks them, and check them.

    A dry run does not change sequences, because a rollback would not undo that change.

    Raises:
        StoreError: The tables are incomplete or have a newer format, this user cannot
            create or write them, or an administrator has to advance a sequence.
    """
    if not all(_which_parts_exist(addition, transaction)):
        lock_creation(transaction)
        _add(addition, transaction, store)
    version = format_of(addition, transaction) or 0
    if version > addition.version:
        raise StoreError(
            f"the {addition.users} in the store {store} have format {version}, and this "
            f"release reads format {addition.version}; upgrade clusterkit on this node"
        )
    _check_rights(transaction, addition.tables)
    for migration in MIGRATIONS:
        if migration.first in addition.tables and migration.is_in(transaction):
            _check_migration(migration, transaction, store)
    if transaction.dialect.engine == "postgresql":
        for table in sequences.PROBES.keys() & addition.tables:
            if drawn := sequences.lagging_id(transaction, table, dry_run=dry_run):
                lock_creation(transaction)
                sequences.advance(transaction, table, drawn, store, dry_run=dry_run)


def add_view(transaction: Transaction, *, with_logs: bool = False) -> bool:
    """Add the views and their functions if this user may; return whether the store has them."""
    dialect = transaction.dialect
    objects = view.objects(dialect.engine, with_logs=with_logs)
    if dialect.engine == "sqlite":
        for name, statement in objects.items():
            if not exists(transaction, name):
                transaction.execute(statement)
        return True
    names = {"table": dialect.qualified("state"), "prefix": dialect.prefix}
    [(_, may_create, found)] = transaction.execute(view.FOUND, **names)
    if may_create and objects.keys() - found:
        lock_creation(transaction)
        [(schema, _, found)] = transaction.execute(view.FOUND, **names)
        # Qualify all names with the schema, because a tool that reads the view may have
        # another search path.
        within = transaction.within(schema)
        for name in objects:
            if name not in found:
                within.execute(objects[name])
        return True
    return not objects.keys() - found


def exists(transaction: Transaction, table: str = "format") -> bool:
    """Return whether a table exists. The default table tells whether the store was created."""
    dialect = transaction.dialect
    names = {"table": f"{dialect.prefix}{table}", "schema": dialect.schema}
    return bool(transaction.execute(_EXISTS[dialect.engine], **names))


def may_write(addition: Addition, transaction: Transaction) -> bool:
    """Return whether the store has an addition, and this user has the rights for it."""
    dialect = transaction.dialect
    if not exists(transaction, addition.tables[0]):
        return False
    tables = tuple(map(dialect.qualified, addition.tables))
    return dialect.engine == "sqlite" or bool(
        transaction.execute(_MAY_WRITE, tables=tables)[0][0]
    )


def format_of(addition: Addition, transaction: Transaction) -> int | None:
    """Return the version of an addition; None if the store lacks it."""
    found = transaction.execute(_VERSION, key=addition.key)
    return int(found[0][0]) if found else None


def _which_parts_exist(addition: Addition, transaction: Transaction) -> list[bool]:
    """Return whether the store has each table of an addition, and its version row."""
    tables = [exists(transaction, name) for name in addition.tables]
    return [*tables, format_of(addition, transaction) is not None]


def _statements(dialect: Dialect) -> list[str]:
    statements = CREATE_BASIC.split(";\n")
    if dialect.engine == "postgresql":
        # On PostgreSQL, an index that depends on `value` would make each save write to all
        # indexes of the table.
        statements = [text for text in statements if "ck_state_deleted" not in text]
    row = f"({FORMAT}, {_RANDOM_ID[dialect.engine]})"
    return [*statements, f"insert into ck_format (version, id) values {row}"]  # noqa: S608


def lock_creation(transaction: Transaction) -> None:
    """Take the lock for changing the schema, which is held until the transaction ends."""
    if transaction.dialect.engine == "postgresql":
        lock = "select pg_advisory_xact_lock(:number)"
        transaction.execute(lock, number=_CREATION_LOCK)


def _add(addition: Addition, transaction: Transaction, store: str) -> None:
    dialect, found = transaction.dialect, _which_parts_exist(addition, transaction)
    tables = " and ".join(dialect.prefix + name for name in addition.tables)
    part = f"the {addition.part} part of `cluster-cli store sql`"
    if all(found):  # another node was first
        return
    # If only some pieces exist, creating the missing tables would hide that rows were lost.
    if any(found):
        drop = "; ".join(
            f"drop table if exists {dialect.qualified(name)}"
            for name in addition.tables
        )
        older = f"; if the backup is older than they are, run `{drop}`"
        raise StoreError(
            f"in the store {store}, {dialect.prefix}state does not belong to {tables}, as "
            f"after a backup that left tables out; restore them together, or run {part} to "
            f"go on with the {addition.contents} that are there"
            f"{'' if found[-1] else older}"
        )
    if dialect.engine == "postgresql":
        [(may_create,)] = transaction.execute(_MAY_CREATE, schema=dialect.schema)
        if not may_create:
            raise StoreReadOnly(
                f"{addition.users} need {tables} in the store {store}, and this user may "
                f"not create tables; let an administrator run {part}, and grant this user "
                f"select, insert, update and delete on {tables}"
            )
    for statement in addition.statements():
        transaction.execute(statement)
    for index in addition.indexes:
        transaction.execute(index.create(dialect.engine, concurrently=False))


def _create(transaction: Transaction) -> None:
    dialect, execute = transaction.dialect, transaction.execute
    if dialect.engine == "postgresql":
        lock_creation(transaction)
        if exists(transaction):
            return
        # "if not exists" needs the right to create, even if there is nothing to do.
        known = "select 1 from pg_namespace where nspname = :name"
        if dialect.schema and not execute(known, name=dialect.schema):
            execute('create schema "{schema}"')
    for statement in _statements(dialect):
        execute(statement)


def _check_alembic(transaction: Transaction) -> None:
    """Refuse before any table is created, since the next migration would drop that."""
    for warning in alembic_warnings():
        if transaction.execute(_HAS_ALEMBIC[transaction.dialect.engine]):
            raise ConfigError(warning)


def _check_encoding(transaction: Transaction, store: str) -> None:
    [(encoding,)] = transaction.execute("show server_encoding")
    if encoding not in {"UTF8", "SQL_ASCII"}:
        raise StoreError(
            f"the store {store} has the encoding {encoding}, which cannot hold every "
            "key; use a database with the encoding UTF8"
        )


def _check_migration(
    migration: Migration, transaction: Transaction, store: str
) -> None:
    """Refuse a store that lacks a part of a migration which it claims to have.

    Creating the missing tables would hide that their rows were lost.
    """
    has_tables = all(exists(transaction, name) for name in migration.tables)
    if not (has_tables and migration.has_columns(transaction)):
        forget = transaction.dialect.render(f"delete from {NUMBER_ROW}")  # noqa: S608
        raise StoreError(
            f"the store {store} lacks a part of migration {migration.number}; restore all "
            f"tables together, or run `{forget}` to go on without the lost {migration.users}"
        )
    _check_rights(transaction, migration.tables)


def _check_rights(transaction: Transaction, tables: tuple[str, ...]) -> None:
    """Run writes that change no row, so that missing privileges show now and not at a save."""
    for name in tables:
        column = (
            "name" if name in {"lock", "claim", *LIMIT_TABLES, *PAUSE_TABLES} else "key"
        )
        for statement in (
            "insert into ck_{0} select * from ck_{0} where false",
            "update ck_{0} set {1} = {1} where false",
            "delete from ck_{0} where false",
        ):
            transaction.execute(statement.format(name, column))
