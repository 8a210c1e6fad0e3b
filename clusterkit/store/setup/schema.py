"""The SQL that defines all tables of a store. `preparation` runs it.

Every node needs the tables for values, locks and reminders. Other tables are created only
when a feature needs them; see `Addition`. Durable entities need `ck_answer` and `ck_post`.
Their tasks need `ck_task`, and their logs need three tables. Tasks also use
`ck_task_outcome`, and both reminders and tasks use `ck_intent`. The first use of a limit
creates three more tables. Later changes to all these tables are in `migrations`.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from clusterkit.store.dialect import (
    DURABLE_TABLES,
    INTENT_TABLES,
    LIMIT_TABLES,
    LOG_TABLES,
    OUTCOME_TABLES,
    TASK_TABLES,
)
from clusterkit.store.search.indexes import TableIndex, partial_index

FORMAT: Final = 1
"""The version of the tables and of the values in them."""

TICKERS: Final = "_tickers:"
"""Begins the kind of the rows that mark a kind's stopped tickers and timers; see `entities.keeper`."""

CREATE_BASIC: Final = """\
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

EXPIRING: Final = f"expires + 0 < {1 << 62}"
"""The condition of the partial index on `expires` in `ck_answer`. Rows that do not meet it
never expire. Only a query that repeats this condition can use the index. Without `+ 0`,
SQLite would take the condition as the upper bound of the index range to read."""

EXPIRES_INDEX: Final = partial_index("answer", "answer_expires", "expires", EXPIRING)

SQL_SENDER: Final = "sql"
"""The sender of the posts that an application inserts in its own transactions."""

FROM_SQL: Final = f"sender = '{SQL_SENDER}' and due = 0"
"""The condition for the posts that applications have inserted, and that have not failed."""

FROM_SQL_INDEX: Final = partial_index("post", "post_sql", "kind, key", FROM_SQL)
SQL_ID_INDEX: Final = partial_index("post", "post_sql_id", "id", FROM_SQL)

NUMBER_INDEX: Final = TableIndex(
    "log_entry",
    "log_number",
    dict.fromkeys(("sqlite", "postgresql"), " (kind, key, name, number)"),
)
"""The index that gives the view `ck_entity_log` a log's entries in order. The primary key
cannot do that, because queries of the view do not name a generation."""

# The index on `due` is on the expression `due + 0`, so that only a query which spells that
# expression uses the index.
_CREATE_DURABLE: Final = """\
create table ck_answer (
  kind {t} not null,
  key {t} not null,
  id {t} not null,
  expires {i} not null,
  data {b} not null,
  primary key (kind, key, id)
){large};
create table ck_post (
  kind {t} not null,
  key {t} not null,
  due {i} not null,
  id {serial},
  sender {t} not null,
  posted {i} not null,
  tries {i} not null,
  error {t},
  data {b} not null,
  {second_key} (kind, key, due, id)
){large};
create index ck_post_due on ck_post ((due + 0))"""

_CREATE_TASKS: Final = """\
create table ck_task (
  kind {t} not null,
  key {t} not null,
  id {i} not null,
  name {t} not null,
  task_key {t} not null,
  state {t} not null,
  attempt {i} not null,
  unfinished {i} not null,
  crashes {i} not null,
  data {b} not null,
  primary key (kind, key, id)
){large}"""

_CREATE_LOGS: Final = """\
create table ck_log (
  kind {t} not null,
  key {t} not null,
  name {t} not null,
  generation {i} not null,
  first {i} not null,
  last {i} not null,
  declared {t} not null,
  primary key (kind, key, name, generation)
){strict};
create table ck_log_entry (
  kind {t} not null,
  key {t} not null,
  name {t} not null,
  generation {i} not null,
  number {i} not null,
  at {i} not null,
  data {b} not null,
  primary key (kind, key, name, generation, number)
){large};
create table ck_log_removal (
  id {serial},
  due {i} not null,
  kind {t} not null,
  key {t} not null,
  name {t} not null,
  generation {i} not null,
  first {i} not null,
  last {i} not null,
  {second_key} (id)
){large}"""

_CREATE_INTENTS: Final = """\
create table ck_intent (
  kind {t} not null,
  key {t} not null,
  id {t} not null,
  message_id {t} not null,
  since {i} not null,
  primary key (kind, key, id)
){strict}"""

_CREATE_OUTCOMES: Final = """\
create table ck_task_outcome (
  kind {t} not null,
  key {t} not null,
  name {t} not null,
  task_key {t} not null,
  id {i} not null,
  outcome {t} not null,
  at {i} not null,
  expires {i} not null,
  error_type {t} not null,
  error_message {t} not null,
  steps {b} not null,
  result {b},
  primary key (kind, key, name, task_key)
){large}"""

_CREATE_LIMITS: Final = """\
create table ck_limit (
  name {t} not null,
  concurrency {i} not null,
  rate {i} not null,
  span {i} not null,
  per_key {i} not null,
  per_host {i} not null,
  waiting {i} not null,
  running {i} not null,
  due {i} not null,
  expires {i} not null,
  moved {i} not null,
  data {t} not null,
  primary key (name)
){large};
create table ck_limit_line (
  name {t} not null,
  limit_key {t} not null,
  host {t} not null,
  waiting {i} not null,
  running {i} not null,
  turn {i} not null,
  head {i} not null,
  primary key (name, limit_key, host)
){strict};
create table ck_wait (
  kind {t} not null,
  key {t} not null,
  task {i} not null,
  step {t} not null,
  name {t} not null,
  holder {i} not null,
  limit_key {t} not null,
  host {t} not null,
  ticket {i} not null,
  since {i} not null,
  state {t} not null,
  expires {i} not null,
  misses {i} not null,
  node {t} not null,
  owner {i} not null,
  revision {i} not null,
  primary key (kind, key, task, step, name, holder)
){strict}"""

HAS_EXPIRED: Final = "(expires + 0 <= :past and expires + 0 <= {wall})"
"""The condition for an outcome that has expired, which no read returns. The store's clock
may be ahead, so the outcome must also have expired by `ClockGuard.surely_past`. `+ 0` keeps
the planner from using the index on `expires`."""

HAS_FAILED: Final = "outcome = 'failed'"
"""The condition for the outcomes that `tasks --failed` lists."""

COPY: Final = 0
NO_COPY: Final = f"id + 0 <> {COPY}"
"""A run that has a run key and no task key stores its outcome under the run key, and a
copy as its task's latest result. `COPY` is the `id` of such a copy, and of a row that only keeps
the digest of a run's arguments. `NO_COPY` is the condition for all other outcomes."""


class Addition(NamedTuple):
    """A group of tables for an optional feature, such as limits.

    The first host that needs the feature creates the tables.

    The version of these tables is kept in a row of `ck_state`. It cannot go into `ck_format`,
    because a node takes the highest version there for the format of the whole store.

    Attributes:
        key: The key of the row in `ck_state` that holds the version.
        version: The version of the tables and of the values in them.
        tables: The names of the tables, without the prefix.
        create: The statements that create the tables.
        users: The features that need the tables, as error messages name them.
        contents: What the tables hold, as error messages describe it.
        part: Which part of the SQL from `script` creates the tables, such as "second".
            Error messages refer the administrator to that part.
        is_optional: Whether a host may start without the tables; see `Tables.missing`. A
            host with public tasks needs `OUTCOMES` all the same.
        indexes: The indexes that a host creates together with the tables.
    """

    key: str
    version: int
    tables: tuple[str, ...]
    create: str
    users: str
    contents: str
    part: str
    is_optional: bool = False
    indexes: tuple[TableIndex, ...] = ()

    def statements(self) -> list[str]:
        """Return the templates that add the tables and their row."""
        row = f"('_format', '{self.key}', {self.version}, 0, cast('1' as {{b}}))"
        insert = "insert into ck_state (kind, key, version, stamp, value)\n  values"
        return [*self.create.split(";\n"), f"{insert} {row} on conflict do nothing"]


DURABLE: Final = Addition(
    key="durable",
    version=1,
    tables=DURABLE_TABLES,
    create=_CREATE_DURABLE,
    users="durable entities",
    contents="answers and posts",
    part="second",
    indexes=(EXPIRES_INDEX, FROM_SQL_INDEX, SQL_ID_INDEX),
)
TASKS: Final = Addition(
    key="tasks",
    version=1,
    tables=TASK_TABLES,
    create=_CREATE_TASKS,
    users="durable tasks",
    contents="tasks",
    part="third",
)
LOGS: Final = Addition(
    key="logs",
    version=1,
    tables=LOG_TABLES,
    create=_CREATE_LOGS,
    users="logs of entities",
    contents="entries",
    part="fourth",
    indexes=(NUMBER_INDEX,),
)
INTENTS: Final = Addition(
    key="intents",
    version=1,
    tables=INTENT_TABLES,
    create=_CREATE_INTENTS,
    users="reminders that use ExactlyOnce",
    contents="intents",
    part="fifth",
    is_optional=True,
)
OUTCOMES: Final = Addition(
    key="outcomes",
    version=1,
    tables=OUTCOME_TABLES,
    create=_CREATE_OUTCOMES,
    users="outcomes of tasks",
    contents="outcomes",
    part="sixth",
    is_optional=True,
    indexes=(
        partial_index("task_outcome", "outcome_expires", "expires", EXPIRING),
        partial_index("task_outcome", "outcome_failed", "kind, key, id", HAS_FAILED),
    ),
)
LIMITS: Final = Addition(
    key="limits",
    version=1,
    tables=LIMIT_TABLES,
    create=_CREATE_LIMITS,
    users="limits of steps",
    contents="waiting steps",
    part="seventh",
    is_optional=True,
    # No index's condition implies that of another index. So exactly one index fits each
    # search, and the planner picks it even without statistics.
    indexes=(
        partial_index("limit_line", "limit_turn", "name, host, turn", "turn > 0"),
        partial_index(
            "wait", "wait_ticket", "name, limit_key, host, ticket", "expires = 0"
        ),
        partial_index("wait", "wait_since", "name, since", "state = 'waiting'"),
        partial_index("wait", "wait_lease", "name", "expires > 0"),
    ),
)
ADDITIONS: Final = (DURABLE, TASKS, LOGS, INTENTS, OUTCOMES, LIMITS)

CRON: Final = "/cron"
NEXT: Final = "/next"
"""A reminder may have extra rows, for its cron line and its next time. The `kind` of such a
row is the entity's kind plus one of these suffixes. That is unambiguous, because no
entity's kind has a slash."""

SEPARATOR: Final = "\n"
"""Separates the entity's key from the reminder's name in the key of an extra row. Neither
of the two can contain this character."""


def extra_range(key: str) -> tuple[str, str]:
    """Return the texts between which the keys of an entity's extra rows lie."""
    return key + SEPARATOR, key + chr(ord(SEPARATOR) + 1)
