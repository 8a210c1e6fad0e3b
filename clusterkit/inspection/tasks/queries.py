"""The queries that find durable tasks and their steps in the store.

Only the header of a step is read; `values` has the results. Failing steps are found by an
index, without reading the tasks that merely wait.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.sagas.task_record import TAIL, parse_tail
from clusterkit.store.setup.preparation import exists
from clusterkit.store.setup.schema import EXPIRING
from clusterkit.store.tasks import step_rows as rows
from clusterkit.store.tasks.indexes import (
    FAILING_INDEX,
    IS_FAILING,
    IS_PARKED,
    NOT_PARKED,
)
from clusterkit.store.tasks.line_rows import NEXT_RUNS, RECORD_ID
from clusterkit.store.tasks.record_rows import UNDOES

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from clusterkit.sagas.task_record import Tail
    from clusterkit.store.engine import Row, Transaction

_STATUS: Final = "name, task_key, state, attempt, unfinished"
_END: Final = f"""case when name <> replace(name, '{UNDOES}', '') then (
  select substr(e.data, 1, {rows.HEADER_BYTES}) from ck_answer e where e.kind = ck_task.kind
  and e.key = ck_task.key and e.id = 's' || ck_task.id || ' {rows.END}') end"""  # noqa: S608
_COLUMNS: Final = f"kind, key, id, {_STATUS}, {TAIL}, {_END}"
_PAGE: Final = "{} order by kind, key, id limit :limit"
_NEXT_TASKS: Final = f"select {_COLUMNS} from ck_task where {_PAGE}"  # noqa: S608
_NEXT_WAITING: Final = f"""select * from (select kind, key, {RECORD_ID} as id, {_STATUS},
null as tail, null from (<runs>) line) runs where {_PAGE}"""  # noqa: S608
# A task counts with its first failing step. The rows are in the order of `FAILING_INDEX`.
_NEXT_FAILING: Final = f"""
with failing as {{how}} (
  select kind, key, id as step, cast(substr(id, 2, {{find}}(id, '+') - 2) as bigint) as id
  from ck_answer as found where {{is_failing}} and not exists (
    select 1 from ck_answer where kind = found.kind and key = found.key and id < found.id
    and id > substr(found.id, 1, {{find}}(found.id, '+')) and {IS_FAILING}))
select {_COLUMNS} from failing {{join}} ck_task using (kind, key, id)
where {{where}} order by kind, key, step limit :limit"""  # noqa: S608
_ENGINE_WORDS: Final = {
    "sqlite": {"find": "instr", "join": "cross join"},
    "postgresql": {"find": "strpos", "join": "join"},
}
_WITH_INDEX: Final = {"how": "", "is_failing": IS_FAILING}
# This reads all failing steps. Else the filter would lead to a scan of the primary key.
_WITHOUT_INDEX: Final = {
    "how": "materialized",
    "is_failing": f"expires = {rows.FAILING} and {EXPIRING}",
}
_WAITS: Final = """exists (select 1 from ck_wait w where w.kind = ck_task.kind
and w.key = ck_task.key and w.task = ck_task.id and w.name = :waits_for
and w.state = 'waiting')"""
_COUNT: Final = "select count(*) from ck_task where kind = :kind and key = :key"
_A_FAILING_STEP: Final = f"""(select 1 from ck_answer where kind = ck_task.kind
  and key = ck_task.key and id >= 's' || ck_task.id || '+' and id < 's' || ck_task.id || ','
  and {IS_FAILING} limit 1)"""  # noqa: S608
_PARKED: Final = f"""select count(*) from (select 1 from (
  select kind, key, id from ck_task where kind = :kind and {IS_PARKED} limit 5 * :most) ck_task
  where {_A_FAILING_STEP} is null limit :most) waiting"""  # noqa: S608
_FAILING: Final = f"""select {_COLUMNS} from ck_task where kind = :kind and key = <key>
and id >= 0 and {_A_FAILING_STEP} is not null"""  # noqa: S608
_FAILING_OF_KEYS: Final = {
    "sqlite": _FAILING.replace("= <key>", "in (select value from json_each(:keys))"),
    "postgresql": f"""select found.* from unnest(:keys::text[]) given (of_key),
    lateral ({_FAILING.replace("<key>", "of_key")} offset 0) found""",  # noqa: S608
}
_FINISHED: Final = """select count(*) from ck_answer where kind = :kind and key = :key
and id >= :low and id < :high"""

_HEADERS: Final = f"select id, substr(data, 1, {rows.HEADER_BYTES}) from ck_answer"  # noqa: S608
_DECLARED: Final = f'["{rows.DECLARED}"'
# Undos that have had no try would fill the page. Failing steps have a lower `expires`.
_FIRST: Final = f"""and substr(data, 1, {len(_DECLARED)}) <> :declared
order by expires, id limit :limit"""
_STEPS: Final = f"""{_HEADERS} where kind = :kind and key = :key
and id >= :low and id < :high {_FIRST}"""
_CURSORS: Final = f"""{_HEADERS} where kind = :kind and key = :key
and id >= :low and id < :high and substr(id, length(id)) = '/'"""
_STEPS_OF_MANY: Final = f"""
select n, step.* from unnest(:kinds::text[], :keys::text[], :lows::text[], :highs::text[])
  with ordinality as task (of_kind, of_key, low, high, n), lateral ({_HEADERS}
  where kind = of_kind and key = of_key and id >= low and id < high {_FIRST}) step"""  # noqa: S608


class TaskFilter(NamedTuple):
    """A filter for tasks.

    Attributes:
        kind: The kind of their entities; None for any.
        key: The key of their entity; None for any.
        id: The id of their record; None for any.
        only_failed: Whether they must have a step that is retried.
        only_active: Whether to leave out those that are parked.
        parent: How the `Parent.key` of their parent begins; None for any.
        waits_for: The limit for which one of their steps waits; None for any.
    """

    kind: str | None
    key: str | None
    id: int | None = None
    only_failed: bool = False
    only_active: bool = False
    parent: str | None = None
    waits_for: str | None = None


class StoredTaskRow(NamedTuple):
    """The columns of a record, or of a run that waits in line.

    Attributes:
        last_bytes: The end of its column `data`.
        end: The header of its step `END`, if it has one.
    """

    kind: str
    key: str
    id: int
    name: str
    task_key: str
    state: str
    attempt: int
    unfinished: int
    last_bytes: bytes | None
    end: bytes | None

    @property
    def tail(self) -> Tail:
        """What its `last_bytes` say."""
        return parse_tail(bytes(self.last_bytes or b""))

    @property
    def undoes(self) -> bool:
        """Whether it has `undo=True`, and a stored cancel or end."""
        return UNDOES in self.name and bool(self.end or self.tail.asked)


def read_tasks(
    which: TaskFilter, last: tuple[str, str, int], limit: int, transaction: Transaction
) -> list[StoredTaskRow]:
    """Return records and waiting runs, in the order of the ids that operators see."""
    found = read_records(which, last, limit, transaction)
    if any(which[3:]) or not (found or exists(transaction, "task")):
        return found
    entities: set[Row] = {row[:2] for row in found if row.id < 0}
    # The primary key has an entity's waiting runs first, so they may have displaced its records.
    reads = [(_NEXT_TASKS, row[:2]) for row in found[-1:] if row[:2] in entities]
    if which.id is not None and not found:
        entities.add(which[:2])
    elif last[2] and which.kind in (None, last[0]) and which.key in (None, last[1]):
        entities.add(last[:2])
    page = {row[:3]: row for row in found if row.id >= 0}
    waiting = _NEXT_WAITING.replace("<runs>", NEXT_RUNS[transaction.dialect.engine])
    for query, (kind, key) in reads + [(waiting, one) for one in entities]:
        one = which._replace(kind=kind, key=key)
        where, values = rows_after(one, max(last, (kind, key, 0)), "id")
        if where:
            sql = query.format(where)
            more = transaction.execute_by_index(sql, **values, limit=limit)
            page |= {row[:3]: StoredTaskRow(*row) for row in more}
    return [page[place] for place in sorted(page)[:limit]]


def read_records(
    which: TaskFilter, last: tuple[str, str, int], limit: int, transaction: Transaction
) -> list[StoredTaskRow]:
    """Return the rows of `ck_task` after `last`. A waiting run has a negative id there."""
    if not exists(transaction, "wait" if which.waits_for else "task"):
        return []
    by_step = which.only_failed and which.id is None
    where, values = rows_after(which, last, "step" if by_step else "id")
    if not where:
        return []
    if which.waits_for:
        where, values["waits_for"] = f"{where} and {_WAITS}", which.waits_for
    if by_step:
        values["step"] = rows.id_range(last[2])[1]
    if which.only_failed:
        words = _WITH_INDEX if FAILING_INDEX.is_valid(transaction) else _WITHOUT_INDEX
        words = words | _ENGINE_WORDS[transaction.dialect.engine]
        query = _NEXT_FAILING.format(**words, where=where)
    else:
        query = _NEXT_TASKS.format(where + f" and {NOT_PARKED}" * which.only_active)
    found = transaction.execute_by_index(query, **values, limit=limit)
    return [StoredTaskRow(*row) for row in found]


def read_open_steps(
    records: Sequence[StoredTaskRow], limit: int, transaction: Transaction
) -> list[list[Row]]:
    """Return the first open steps of each task. On PostgreSQL that is one round trip."""
    ranges = [(kind, key, *rows.open_range(id_)) for kind, key, id_, *_ in records]
    if transaction.dialect.engine == "sqlite" or not ranges:
        return [read_steps(*one, limit, transaction) for one in ranges]
    names = "kinds", "keys", "lows", "highs"
    arrays = dict(zip(names, zip(*ranges, strict=True), strict=True))
    found: list[list[Row]] = [[] for _ in ranges]
    values = {**arrays, "limit": limit, "declared": _DECLARED.encode()}
    for number, *step in transaction.execute(_STEPS_OF_MANY, **values):
        found[number - 1].append(tuple(step))
    return found


def read_steps(
    kind: str, key: str, low: str, high: str, limit: int, transaction: Transaction
) -> list[Row]:
    """Return the id and header of the steps in a range of ids, the failing ones first."""
    values = {"kind": kind, "key": key, "low": low, "high": high, "limit": limit}
    return transaction.execute(_STEPS, **values, declared=_DECLARED.encode())


def read_cursors(
    kind: str, key: str, low: str, high: str, transaction: Transaction
) -> list[Row]:
    """Return those steps in a range of ids that are named like a cursor of `run.each`."""
    return transaction.execute(_CURSORS, kind=kind, key=key, low=low, high=high)


def read_failing(
    kind: str, keys: Collection[str], transaction: Transaction
) -> list[StoredTaskRow]:
    """Return those tasks of some entities that have a failing step."""
    engine = transaction.dialect.engine
    given = rows.compact_json([*keys]) if engine == "sqlite" else [*keys]
    found = transaction.execute_by_index(
        _FAILING_OF_KEYS[engine], kind=kind, keys=given
    )
    return [StoredTaskRow(*row) for row in found]


def count_tasks(kind: str, key: str, transaction: Transaction) -> int:
    """Return how many tasks an entity has, with the runs that wait in line."""
    return int(transaction.execute(_COUNT, kind=kind, key=key)[0][0])


def count_finished(kind: str, key: str, task: int, transaction: Transaction) -> int:
    """Return how many steps of a task have finished, with those that `run.each` has deleted."""
    low, high = rows.id_range(task)[0], rows.open_range(task)[0]
    [(count,)] = transaction.execute(_FINISHED, kind=kind, key=key, low=low, high=high)
    cursors = read_cursors(kind, key, *rows.id_range(task), transaction)
    deleted = (rows.parse_step(data).notes.forgotten for _, data in cursors)
    return int(count) + max(deleted, default=0)


def count_failing(kind: str, most: int, transaction: Transaction) -> int:
    """Return how many tasks of a kind have a step that is retried, up to `most`."""
    which = TaskFilter(kind, None, only_failed=True)
    return len(read_tasks(which, ("", "", 0), most, transaction))


def count_parked(kind: str, most: int, transaction: Transaction) -> int:
    """Return how many tasks of a kind wait in the store and do not fail, up to `most`."""
    if not exists(transaction, "task"):
        return 0
    [(count,)] = transaction.execute_by_index(_PARKED, kind=kind, most=most)
    return int(count)


def rows_after(
    which: TaskFilter, last: tuple[str, str, int], id_column: str
) -> tuple[str, dict[str, Any]]:
    """Return the condition for the rows after `last`, or "" if none can be; and its values."""
    # An index serves an equal prefix, followed by a comparison of the remaining columns.
    columns = "kind", "key", id_column
    equal = tuple(value for value in which[:3] if value is not None)
    if equal < last[: len(equal)] or equal == last:
        return "", {}
    conditions = [f"{name} = :{name}" for name in columns[: len(equal)]]
    if equal == last[: len(equal)]:
        rest = columns[len(equal) :]
        conditions.append(f"({', '.join(rest)}) > (:{', :'.join(rest)})")
    values = dict(zip(columns, (*equal, *last[len(equal) :]), strict=True))
    if which.parent is not None:
        conditions.append("substr(task_key, 1, length(:parent)) = :parent")
        values["parent"] = which.parent
    return " and ".join(conditions), values
