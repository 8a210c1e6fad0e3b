"""Numbered changes to the tables of a store.

A migration only adds things: tables, indexes, and columns with a default. So earlier
releases keep working with a migrated store, no migration is ever undone, and a node accepts
a store whose migration number is higher than any it knows.

A host may lack the privileges to migrate, and restoring a backup may lower the store's
number. So the code must also work without a migration, and each transaction that depends on
a migration reads the number again.

A host tries to migrate at its first step with a limit, at each request for a pause, and
every five minutes while it has to ignore priorities. A migration waits up to 500 ms for
each lock, and then gives up without a change. It works behind PgBouncer, and lifts the
role's `statement_timeout` for its own transaction. Migration 1 reads the waiting steps to
build two indexes, and rewrites no table. On PostgreSQL only work on limits waits meanwhile;
on SQLite all writes do.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.errors import StoreError, StoreReadOnly
from clusterkit.store.engine import Unavailable

if TYPE_CHECKING:
    from clusterkit.store.database import Database
    from clusterkit.store.engine import Transaction
    from clusterkit.store.location import StoreLocation

NUMBER_ROW: Final = "ck_state where kind = '_format' and key = 'migration'"
NUMBER: Final = f"select coalesce((select version from {NUMBER_ROW}), 0)"  # noqa: S608
"""The query for the store's migration number. The store has all migrations up to that number."""

_NEW_TABLE: Final = re.compile(r"create table if not exists ck_(\w+)")
_NEW_COLUMN: Final = re.compile(r"alter table ck_(\w+) add column (\w+)")
_COLUMN: Final = {
    "sqlite": "select 1 from pragma_table_info(:table) where name = :column",
    "postgresql": "select 1 from pg_attribute where attrelid = to_regclass(:table) and attname = :column",
}
_IN_USE: Final = "a table is in use"

# A host sends this script as one message, which the server runs as one transaction. So a
# host that freezes cannot keep a lock, and no setting stays behind in a pooler's
# connection. The lock timeout is short, because other writers queue up behind a statement
# that waits for a lock. An administrator's search path may begin with a schema that the
# hosts do not see. So the script puts the schema of the locked table first, and new tables
# go there. The rest of the search path is kept, since `ck_state` may be in another schema.
_ON_POSTGRESQL: Final = """set transaction isolation level read committed;
set local statement_timeout = 0;
set local lock_timeout = '500ms';
do $$ declare given record; begin
lock table ck_{first} in exclusive mode;
perform set_config('search_path', concat_ws(', ', relnamespace::regnamespace,
  nullif(current_setting('search_path'), '')), true)
  from pg_class where oid = 'ck_{first}'::regclass;
{body};
exception when lock_not_available then
  raise '{in_use}, for example by another migration, a backup or a vacuum; try again later';
end $$"""

# New tables get the same grants as the locked table. Otherwise hosts that connect as other
# database users would fail as soon as they see the new migration number.
_GRANT: Final = """for given in select * from pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
  where oid = 'ck_{first}'::regclass loop
  execute 'grant ' || given.privilege_type || ' on {tables} to '
    || case given.grantee when 0 then 'public' else given.grantee::regrole::text end;
end loop"""


class Migration(NamedTuple):
    """One change to the tables, made in one transaction. It skips what the store already has.

    Attributes:
        number: Its position in `MIGRATIONS`, counted from 1.
        users: The features that need it, for messages.
        first: The table that every writer of the changed tables locks first. New tables get
            the same grants as this table.
        changes: The templates of its statements.
    """

    number: int
    users: str
    first: str
    changes: tuple[str, ...]

    @property
    def tables(self) -> tuple[str, ...]:
        """The names of its new tables, without the prefix."""
        return tuple(_NEW_TABLE.findall("\n".join(self.changes)))

    @property
    def is_applied(self) -> str:
        """An SQL expression that is 1 if the store has this migration, and 0 otherwise."""
        return f"(select count(*) from {NUMBER_ROW} and version >= {self.number})"  # noqa: S608

    def is_in(self, transaction: Transaction) -> bool:
        """Return whether the store has this migration."""
        return bool(transaction.execute(f"select {self.is_applied}")[0][0])

    def has_columns(self, transaction: Transaction) -> bool:
        """Return whether the store has its new columns, whatever the store's number is."""
        columns = _NEW_COLUMN.findall("\n".join(self.changes))
        return all(_has_column(transaction, *column) for column in columns)

    def for_postgresql(self) -> str:
        """Return one template with all its statements."""
        body = [
            s.replace("add column", "add column if not exists") for s in self.changes
        ]
        if tables := ", ".join(f"ck_{name}" for name in self.tables):
            body.append(_GRANT.format(first=self.first, tables=tables))
        body.append(self._raise_number())
        return _ON_POSTGRESQL.format(
            first=self.first, body=";\n".join(body), in_use=_IN_USE
        )

    def apply(self, transaction: Transaction) -> None:
        """Run the migration. Pass this method to `Database.run_alone`."""
        if transaction.dialect.engine == "postgresql":
            transaction.execute(self.for_postgresql())
            return
        for statement in (*self.changes, self._raise_number()):
            column = _NEW_COLUMN.match(statement)  # SQLite has no `if not exists` here
            if not (column and _has_column(transaction, *column.groups())):
                transaction.execute(statement)

    def _raise_number(self) -> str:
        return f"""insert into ck_state (kind, key, version, stamp, value)
  select '_format', 'migration', {self.number}, 0, cast('1' as {{b}})
  where ({NUMBER}) = {self.number - 1}
  on conflict (kind, key) do update set version = excluded.version"""


QUEUES: Final = Migration(
    number=1,
    users="pauses and priorities",
    first="limit",
    changes=(
        """create table if not exists ck_limit_pause (
  name {t} not null,
  digest {t} not null,
  limit_key {t} not null,
  since {i} not null,
  primary key (name, digest)
){strict}""",
        """create table if not exists ck_limit_paused (
  name {t} not null primary key,
  paused {i} not null,
  paused_keys {i} not null
){strict}""",
        "alter table ck_limit_line add column priority {i} not null default 0",
        "alter table ck_wait add column priority {i} not null default 0",
        """create index if not exists ck_limit_urgent on ck_limit_line
  (name, host, priority desc, turn) where priority > 0 and turn + 0 > 0""",
        """create index if not exists ck_wait_urgent on ck_wait
  (name, limit_key, host, priority desc, ticket) where priority > 0 and expires + 0 = 0""",
    ),
)
"""The migration for pauses and priorities. The `+ 0` in the conditions of its indexes keeps
the planner from choosing an older index for the queries that need these indexes."""

MIGRATIONS: Final = (QUEUES,)


async def migrate(database: Database, needed: Migration = QUEUES) -> None:
    """Make one attempt at each migration up to `needed` that the store lacks.

    The tables that the migrations change must already exist; see `preparation.prepare_addition`.
    A failed attempt does not count as an outage of the store.

    Raises:
        StoreError: A table is in use for too long, this user may not change it, or the
            store does not answer.
    """
    [(number,)] = await database.read(NUMBER)
    try:
        for migration in MIGRATIONS[number : needed.number]:
            await database.run_alone(migration.apply)
    except (StoreError, Unavailable) as error:
        if isinstance(error, StoreError) and _IN_USE in str(error):
            [(number,)] = await database.read(NUMBER)
            if number >= needed.number:  # a concurrent attempt has succeeded
                return
        location, reason = database.location, str(error)
        if isinstance(error, StoreReadOnly) and location.engine == "postgresql":
            reason = f"this user may not change tables; {_advice_for_owner(location)}"
        text = f"{needed.users} need migration {needed.number}: {reason}"
        raise StoreError(text) from error


def _advice_for_owner(location: StoreLocation) -> str:
    """Return advice on migrating a PostgreSQL store whose hosts lack the privileges."""
    schema = location.schema and f"&schema={location.schema}"
    return (
        "let their owner run the SQL from `cluster-cli store sql "
        f"'postgresql://?prefix={location.prefix}{schema}' | sed -n '/^-- Migration/,$p'`"
    )


def _has_column(transaction: Transaction, table: str, column: str) -> bool:
    dialect = transaction.dialect
    names = {"table": dialect.qualified(table), "column": column}
    return bool(transaction.execute(_COLUMN[dialect.engine], **names))
