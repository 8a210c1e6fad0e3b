"""The SQL statements by which `wait_graph` reads the records and steps of many entities."""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Final

from clusterkit.sagas.task_record import TAIL
from clusterkit.store.state.statements import to_json
from clusterkit.store.tasks.record_rows import PARKED, UNDOES, WITH_STEPS
from clusterkit.store.tasks.step_rows import END, HEADER_BYTES, open_range

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.store.engine import Row, Transaction

_IS_IN_LINE: Final = (
    f"(state = '{PARKED}' and attempt = 0 and name = replace(name, '{WITH_STEPS}', ''))"
)
_HAS_END: Final = f"""name <> replace(name, '{UNDOES}', '') and (select 1 from ck_answer e
  where e.kind = ck_task.kind and e.key = ck_task.key
  and e.id = 's' || ck_task.id || ' {END}') = 1"""  # noqa: S608
_RECORDS: Final = f"""select id, name, task_key, state, {TAIL}, {_IS_IN_LINE}, {_HAS_END}
  from ck_task where kind = {{0}}kind and key = {{0}}key and id >= 0
  and (not {_IS_IN_LINE} or task_key in ({{1}})) order by id"""  # noqa: S608
_RECORDS_OF_ONE: Final = _RECORDS.format(":", "select value from json_each(:children)")
_RECORDS_OF_MANY: Final = f"""select n, run.* from unnest(:kinds::text[], :keys::text[])
  with ordinality entity (kind, key, n),
  lateral ({_RECORDS.format("entity.", "select unnest(:children::text[])")}) run"""  # noqa: S608

_STEPS: Final = f"""select id, substr(data, 1, {HEADER_BYTES}) from ck_answer
  where kind = {{0}}kind and key = {{0}}key and id >= {{0}}low and id < {{0}}high order by id"""  # noqa: S608
_STEPS_OF_MANY: Final = f"""select n, step.* from unnest(:kinds::text[], :keys::text[],
  :lows::text[], :highs::text[]) with ordinality run (kind, key, low, high, n),
  lateral ({_STEPS.format("run.")}) step"""  # noqa: S608


def read_records(
    wanted: Sequence[tuple[str, list[str]]], transaction: Transaction
) -> list[tuple[str, Row]]:
    """Return the task records of some entities.

    A record that is waiting in a queue is returned only if `wanted` lists its task key.
    """
    entities, children = zip(*wanted, strict=True)
    kinds, keys = zip(*(one.split("/", 1) for one in entities), strict=True)
    if transaction.dialect.engine == "sqlite":
        return [
            (f"{kind}/{key}", row)
            for kind, key, its in zip(kinds, keys, children, strict=True)
            for row in transaction.execute(
                _RECORDS_OF_ONE, kind=kind, key=key, children=to_json(its)
            )
        ]
    rows = transaction.execute_by_index(
        _RECORDS_OF_MANY, kinds=kinds, keys=keys, children=[*chain(*children)]
    )
    return [(entities[row[0] - 1], row[1:]) for row in rows]


def read_open_steps(
    runs: Sequence[tuple[int, str]], transaction: Transaction
) -> list[Row]:
    """Return each open step of `runs`: its run's position (from 1), its `id` and its header."""
    ranges = [(*entity.split("/", 1), *open_range(id_)) for id_, entity in runs]
    if transaction.dialect.engine == "sqlite":
        return [
            (n, *row)
            for n, (kind, key, low, high) in enumerate(ranges, 1)
            for row in transaction.execute(
                _STEPS.format(":"), kind=kind, key=key, low=low, high=high
            )
        ]
    kinds, keys, lows, highs = zip(*ranges, strict=True)
    return transaction.execute_by_index(
        _STEPS_OF_MANY, kinds=kinds, keys=keys, lows=lows, highs=highs
    )
