"""The rows in `ck_task` of runs that wait in a *line*: an entity's FIFO queue for a task.

A waiting run has the state `PARKED` and a negative id, so neither the search for lost tasks
nor an entity's load reads it. The low bits of that id are the id that the run's record will
have when it starts. The high bits are a hash of the task's name and key. So the primary key
keeps the runs of one line together, in their order. If two lines have the same hash, the
columns `name` and `task_key` tell them apart.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple
from zlib import crc32

from clusterkit.store.state.statements import LoadSubquery
from clusterkit.store.tasks.record_rows import task_name

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.store.engine import Row, Transaction

SPAN: Final = 1 << 53
"""The ids of records are microseconds since 1970, and stay below this until the year 2255."""

RECORD_ID: Final = f"(id & {SPAN - 1})"
"""An SQL expression for the id under which operators see a waiting run."""

WAITING_RUNS: Final = LoadSubquery(
    {"id": int, "name": str, "task_key": str},
    """select id, name, task_key from ck_task
    where kind = wanted.kind and key = wanted.key and id < 0""",
)
"""All waiting runs of an entity, without their arguments."""

_IDS: Final = "select id from ck_task where kind = :kind and key = :key"
_LINES: Final = f"""with recursive line (low) as (
  select ({_IDS} order by id limit 1) & {-SPAN}
  union all select ({_IDS} and id >= low + {SPAN} order by id limit 1) & {-SPAN}
  from line where low < 0)"""  # noqa: S608 - only constants
_NEXT_IDS: Final = f"""{_IDS} and id >= low + :id and id < low + {SPAN}
  order by id limit :limit + 1"""
NEXT_RUNS: Final = {
    "postgresql": f"""{_LINES} select run.* from line,
    lateral ({_NEXT_IDS.replace("id", "*", 1)}) run where low < 0""",  # noqa: S608
    "sqlite": f"""{_LINES} select ck_task.* from line cross join ck_task
    where low < 0 and kind = :kind and key = :key and id in ({_NEXT_IDS})""",  # noqa: S608
}
"""For each line of an entity, this query returns up to `limit` + 1 runs, beginning at the
first run whose `RECORD_ID` is at least `id`. It does not read the other runs. Lines with
the same hash count as one line here."""

_FIRST: Final = """select id, name, task_key, data from ck_task
  where kind = {0}kind and key = {0}key and id >= {0}low and id < {0}high
  and name = {0}name and {0}task_key in ('', task_key) order by id limit {0}most"""
_FIRST_OF_MANY: Final = f"""select n, run.* from unnest(:kinds::text[], :keys::text[],
  :lows::bigint[], :highs::bigint[], :names::text[], :task_keys::text[], :mosts::bigint[])
  with ordinality line (kind, key, low, high, name, task_key, most, n),
lateral ({_FIRST.format("line.")}) run"""  # noqa: S608


class LineRequest(NamedTuple):
    """Asks for the first `most` runs of a line, whose ids lie from `low` to `high`."""

    kind: str
    key: str
    low: int
    high: int
    name: str
    task_key: str
    most: int


def lowest_id(name: str, key: str) -> int:
    """Return the offset that is added to the ids of a line's runs.

    The offset is an odd multiple of `SPAN` if the line has a key, and an even multiple
    otherwise.
    """
    part = crc32(f"{name}/{key}".encode()) % 512 * 2 + bool(key)
    return (part - 1024) * SPAN


def line_of(row: Row) -> tuple[str, str]:
    """Return the task's name and the key of a waiting run's line.

    If the line has no key, the key is "", and the column `task_key` holds the run's own key
    instead.
    """
    id_, name, task_key, *_ = row
    return task_name(name), task_key if id_ // SPAN % 2 else ""


def run_key_in(row: Row) -> str:
    """Return the waiting run's own key, which its post has returned; "" if it has none."""
    return "" if line_of(row)[1] else str(row[2])


def find_run(kind: str, key: str, run: int, transaction: Transaction) -> list[Row]:
    """Return the row of `WAITING_RUNS` for the id that operators see, if there is one."""
    runs = NEXT_RUNS[transaction.dialect.engine]
    query = f"select id, name, task_key from ({runs}) runs where {RECORD_ID} = :id"  # noqa: S608
    return transaction.execute_by_index(query, kind=kind, key=key, id=run, limit=0)


def read_first(
    requests: Sequence[LineRequest], transaction: Transaction
) -> list[list[Row]]:
    """Return the `id`, `name`, `task_key` and `data` of the runs for each request."""
    if transaction.dialect.engine == "sqlite":
        query = _FIRST.format(":")
        return [transaction.execute(query, **one._asdict()) for one in requests]
    names = (f"{name}s" for name in LineRequest._fields)
    arrays = dict(zip(names, zip(*requests, strict=True), strict=True))
    found: list[list[Row]] = [[] for _ in requests]
    for n, *row in transaction.execute_by_index(_FIRST_OF_MANY, **arrays):
        found[n - 1].append(tuple(row))
    return found
