"""Pages of the entries of logs, for `entity export`, `check` and `rewrite`.

A page of states names the logs of its keys, with the numbers that they had at that moment.
The tool then asks for those ranges. So an exported log matches its state, even if the entity
appends meanwhile.
"""

from __future__ import annotations

import logging
from contextlib import nullcontext
from functools import partial
from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.logs import entry_codec
from clusterkit.errors import BadArguments, ClusterError
from clusterkit.inspection.request import admit
from clusterkit.store.logs.anchors import LIVE
from clusterkit.store.logs.rows import is_usable, read_heads
from clusterkit.store.state.statements import to_json
from clusterkit.values.rows.schema import errors_without_values

if TYPE_CHECKING:
    from clusterkit.inspection.request import InspectionRequest
    from clusterkit.store.engine import Row, Transaction

PAGE: Final = 2000
PAGE_BYTES: Final = 512 * 1024
"""The most entries of a page, and their most bytes unless it has only one."""

ENTRY_BYTES: Final = 32
"""Bytes that a message needs for an entry, beside its row."""

TIME_SLICE: Final = 0.005
"""Seconds for which a host decodes rows before it lets its actors run."""

_JOINED: Final = {"postgresql": "string_agg", "sqlite": "group_concat"}
_RANGE: Final = """
from ck_log_entry where kind = :kind and key = :key and name = :name
and generation = :generation and number between :first and :last order by number"""

# An entry never changes otherwise, so this needs neither the entity nor its revision.
_REWRITE: Final = """
update ck_log_entry as kept set data = given.data from given
where kind = :kind and key = :key and name = :name and generation = :generation
and kept.number = given.number and kept.number between :first and :last"""

_GIVEN: Final = {
    "postgresql": "select * from unnest(:numbers::bigint[], :times::bigint[], :rows::bytea[])",
    "sqlite": """
select json_extract(value, '$[0]'), json_extract(value, '$[1]'),
  substr(:data, json_extract(value, '$[2]'), json_extract(value, '$[3]'))
from json_each(:rows)""",
}


class TimeSlice:
    """Keeps a loop over many rows from holding up the node."""

    def __init__(self, request: InspectionRequest) -> None:
        self._now = request.runtime.now
        self._end = self._now() + TIME_SLICE

    async def pause_if_over(self) -> None:
        """Let other tasks run, once in each `TIME_SLICE`."""
        if self._now() > self._end:
            await trio.lowlevel.checkpoint()
            self._end = self._now() + TIME_SLICE


def has_types(rows: object, *types: type) -> bool:
    """Return whether an argument is a list of rows whose columns have these types."""
    return type(rows) is list and all(
        isinstance(row, list | tuple) and tuple(map(type, row)) == types for row in rows
    )


def heads_column(transaction: Transaction) -> str:
    """Return the SQL for the logs of a row of `ck_state`; `heads_in` parses its value."""
    if not is_usable(transaction):
        return "null"
    words = "name || ' ' || generation || ' ' || first || ' ' || last"
    return (
        f"(select {_JOINED[transaction.dialect.engine]}({words}, ',') from ck_log "  # noqa: S608
        f"where kind = ck_state.kind and key = ck_state.key and {LIVE})"
    )


def heads_in(text: str) -> list[list[Any]]:
    """Return the name, the generation, and the first and last number of each log."""
    heads = map(str.split, sorted(text.split(",")))
    return [[name, *map(int, numbers)] for name, *numbers in heads]


async def entry_page(
    request: InspectionRequest, wanted: Any, room: int
) -> list[dict[str, Any]]:
    """Return a part for each of the first wanted ranges. Only the last may be incomplete.

    Args:
        request: Names the kind.
        wanted: Each range is a key, a log, its generation, and the first and last number.
        room: The bytes of the largest entry that reaches the tool.

    Returns:
        Each part has `entries`, as number, time and row; `first`, which is above the wanted
        number after a trim; the `next` number to ask for; and `failures`, as texts.
    """
    if not wanted or not has_types(wanted, str, str, int, int, int):
        raise BadArguments(f"{wanted!r:.100} are no ranges of logs")
    refused = await admit(request, [*{key: None for key, *_ in wanted}])
    return await request.read_store(
        _read_parts, request.kind_name, wanted, refused, room
    )


async def rewrite_entries(
    request: InspectionRequest, wanted: Any
) -> list[dict[str, Any]]:
    """Store a page of entries in today's form.

    Returns:
        The parts of `entry_page`, with the number of the `rewritten` in place of `entries`.
    """
    cls, time_slice = request.hosted_kind().cls, TimeSlice(request)
    shows_values = request.runtime.config.show_values
    parts = await entry_page(request, wanted, 2**31 - 1)
    for (key, name, generation, _, last), part in zip(wanted, parts, strict=False):
        changed = []
        for number, at, old in part.pop("entries"):
            try:
                codec = entry_codec(cls, name)
            except ClusterError as error:
                part.update(next=last + 1, failures=[str(error)])
                break
            try:
                with nullcontext() if shows_values else errors_without_values():
                    if (new := codec.rewrite(old)) != old:
                        changed.append((number, at, new))
            except ClusterError as error:
                part["failures"].append(f"entry {number}: {error}")
            await time_slice.pause_if_over()
        if changed:
            kind = request.kind_name
            log = {"kind": kind, "key": key, "name": name, "generation": generation}
            log |= {"first": changed[0][0], "last": changed[-1][0]}
            write = partial(write_entries, _REWRITE, log, changed)
            await request.store.database().transact(write)
            request.log_change("entity_rewritten", logging.INFO, entity=f"{kind}/{key}")
        part["rewritten"] = len(changed)
    return parts


def read_range(
    log: tuple[str, str, str, int],
    first: int,
    last: int,
    budget: int,
    transaction: Transaction,
) -> list[Row]:
    """Return the first entries of a range that have `budget` bytes, and at least one.

    It reads the sizes first, so that a page of large entries is never in memory.
    """
    where = dict(zip(("kind", "key", "name", "generation"), log, strict=True))
    read = partial(transaction.execute_by_index, **where, first=first)
    sizes = read(f"select length(data) {_RANGE}", last=last)
    totals = accumulate(size + ENTRY_BYTES for (size,) in sizes)
    count = max(sum(total <= budget for total in totals), 1)
    return read(f"select number, at, data {_RANGE}", last=min(last, first + count - 1))


def _read_parts(
    kind: str,
    wanted: list[list[Any]],
    refused: dict[str, str],
    room: int,
    transaction: Transaction,
) -> list[dict[str, Any]]:
    parts: list[dict[str, Any]] = []
    budget, most = min(PAGE_BYTES, room // 2), PAGE
    for key, name, generation, first, last in wanted:
        part = {"entries": [], "first": first, "next": last + 1, "failures": []}
        if key in refused:
            part["failures"] = [refused[key]]
        elif first <= last:
            log = kind, key, name, generation
            part |= _read_part(log, first, last, most, budget, transaction)
        size = sum(len(row) + ENTRY_BYTES for *_, row in part["entries"])
        if size > budget and parts:
            break
        if size > room:
            text = f"entry {part['first']} does not fit into a message"
            part.update(entries=[], failures=[text])
        parts.append(part)
        budget, most = budget - size, most - len(part["entries"])
        if part["next"] <= last or budget <= 0 or most <= 0:
            break
    return parts


def _read_part(
    log: tuple[str, str, str, int],
    first: int,
    last: int,
    most: int,
    budget: int,
    transaction: Transaction,
) -> dict[str, Any]:
    """Read entries without a gap. If the first is gone, the head tells why."""
    kind, key, name, generation = log
    while first <= last:
        end = min(last, first + most - 1)
        rows = read_range(log, first, end, budget, transaction)
        if entries := [row for n, row in enumerate(rows, first) if row[0] == n]:
            return {"entries": entries, "first": first, "next": first + len(entries)}
        head = read_heads(kind, key, transaction).get(name)
        if head is None or head.generation != generation:
            return {"failures": ["it was deleted or replaced meanwhile"]}
        if head.first <= first:
            return {"failures": [f"the store lacks entry {first}"]}
        first = head.first
    return {"first": last + 1}


def write_entries(
    statement: str, values: dict[str, Any], entries: list[Row], transaction: Transaction
) -> None:
    """Run a statement that finds the `number`, `at` and `data` of entries in `given`."""
    engine = transaction.dialect.engine
    given: dict[str, Any]
    if engine == "sqlite":  # as one value; see `store.state.compare_and_set`
        places, data = [], bytearray()
        for number, at, row in entries:
            places.append((number, at, len(data) + 1, len(row)))
            data += row
        given = {"rows": to_json(places), "data": data}
    else:
        numbers, times, rows = zip(*entries, strict=True)
        given = {"numbers": numbers, "times": times, "rows": rows}
    query = f"with given (number, at, data) as ({_GIVEN[engine]}) {statement}"
    transaction.execute_by_index(query, **values, **given)
