"""The operations by which `entity import` replaces logs, together with their state.

A log may be too long for one message or transaction. So the import has three steps:

1. `take_entries` compares the file's entries with the stored log, a part at a time.
2. If they differ, `take_entries` *stages* them under a new generation, which no head names.
3. `write_with_logs` commits the state, and the heads that name the new generations.

Nobody sees an entry before the third step, so an interrupted import changes nothing of
the key. A row of `ck_log_removal` lets the cleaner remove the staged entries in that case.
Each part postpones that removal, and the third step cancels it.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.logs import entry_codec, logs_of
from clusterkit.errors import (
    BadArguments,
    ClusterError,
    ConfigError,
    DecodeError,
    NewerState,
    Stale,
)
from clusterkit.inspection.exclusion import renew_feeds, start_blocked, wait_for_entity
from clusterkit.inspection.field_changes import field_changes
from clusterkit.inspection.logs.pages import (
    TimeSlice,
    has_types,
    read_range,
    write_entries,
)
from clusterkit.inspection.rows import (
    changes_of,
    checked_row,
    expect_alarms,
    loaded_row,
    overwrite_refusal,
    refuse_resets,
)
from clusterkit.store.logs.rows import Head, add_head, discard, read_heads
from clusterkit.store.tasks.alarm_rows import make_alarms_due
from clusterkit.values.rows.entry import MAX_ENTRY

if TYPE_CHECKING:
    from clusterkit.inspection.request import InspectionRequest
    from clusterkit.store.engine import Row, Transaction
    from clusterkit.values.rows.entry import EntryCodec

KEPT_US: Final = 600_000_000
"""Microseconds after the last part for which staged entries stay."""

MARGIN_US: Final = 60_000_000
"""The end of that time, in which they count as lost, since the cleaner may begin."""

MOST_NOTES: Final = 100
"""Warnings in the answer for one key."""

_ANOTHER: Final = "its log {:.100} has other entries already; --overwrite replaces them"

# The id follows from the generation, so a repeated transaction adds no second row.
_PLAN_REMOVAL: Final = f"""
insert into ck_log_removal (id, due, kind, key, name, generation, first, last)
values (:id, {{wall}} + {KEPT_US}, :kind, :key, :name, :generation, :first, :last)
on conflict (id) do nothing"""  # noqa: S608
_IS_KEPT: Final = f"id = :id and due > {{wall}} + {MARGIN_US} returning 1"
_POSTPONE: Final = (
    f"update ck_log_removal set due = {{wall}} + {KEPT_US} where {_IS_KEPT}"  # noqa: S608
)
_CANCEL: Final = f"delete from ck_log_removal where {_IS_KEPT}"  # noqa: S608

_STAGE: Final = """
insert into ck_log_entry (kind, key, name, generation, number, at, data)
select :kind, :key, :name, :generation, * from given where true on conflict do nothing"""


async def take_entries(
    request: InspectionRequest, parts: Any, logs: Any, overwrite: object
) -> dict[str, Any]:
    """Compare or stage parts of a key's logs.

    Args:
        request: Names the entity.
        parts: Each is a log's name, generation, first and last number, and some entries as
            number, time and row. A part with generation 0 is compared, others are staged.
        logs: The same four values for all logs that are being staged.
        overwrite: Whether a stored log may be replaced.

    Returns:
        `differing`, the logs that have to be staged; and `refused`, which is None, or a log,
        the number of an entry or 0, and why the key cannot be imported. Staged entries add
        their warnings about fields as `notes`.
    """
    _check_heads(logs)
    if not has_types(parts, str, int, int, int, list) or not all(
        has_types(part[-1], int, int, bytes) for part in parts
    ):
        raise BadArguments("parts of logs are needed")
    cls, database = request.hosted_kind().cls, request.store.database()
    differing, notes, time_slice = [], set[str](), TimeSlice(request)
    for name, generation, first, last, entries in parts:
        number, checked = 0, []
        try:
            codec = entry_codec(cls, name)
            for number, at, row in entries:
                checked.append((number, at, _checked_entry(codec, row)))
                await time_slice.pause_if_over()
        except ClusterError as error:
            text = f"entry {number} of {name}: {error}" if number else str(error)
            return {"differing": [], "refused": [name, number, text]}
        if request.host and request.host.durables:
            await request.host.durables.tables.prepare()
        log = request.kind_name, request.key, name
        if generation:
            _, stored = await database.read_in_background(partial(_read, *log, checked))
            olds = {number: row for number, _, row in stored}
            for (number, _, data), (*_, row) in zip(entries, checked, strict=True):
                old = _loaded_entry(codec, olds.get(number)) or olds.get(number)
                changes = field_changes(codec, data, row, old, root="entry")
                notes.update(f"log {name}: {note}" for note in changes.notes())
                await time_slice.pause_if_over()
            head = Head(generation, first, last)
            await database.transact(partial(_stage, *log, head, checked, logs))
            continue
        found, stored = await database.read_in_background(partial(_read, *log, checked))
        if found != (first, last) or not _are_same(codec, stored, entries, checked):
            if found is not None and overwrite is not True:
                return {"differing": [], "refused": [name, 0, _ANOTHER.format(name)]}
            differing.append(name)
    result = {"differing": differing, "refused": None}
    return result | ({"notes": sorted(notes)[:MOST_NOTES]} if notes else {})


async def write_with_logs(
    request: InspectionRequest,
    data: object,
    logs: Any,
    overwrite: object,
    *,
    notes: object = False,
) -> str:
    """Commit a state and its staged logs. Return `created`, `replaced` or `exists`.

    With `notes`, warnings about fields follow that word, one in each line.
    An entity that runs stops first, since it has the numbers of its logs in memory.
    """
    _check_heads(logs)
    if type(data) is not bytes:
        raise BadArguments("a row as bytes is needed")
    row, rows = checked_row(request, data), request.store.rows()
    names = request.kind_name, request.key
    declared = " ".join(logs_of(request.hosted_kind().cls))
    switch = partial(_switch, *names, logs, declared, overwrite is True)
    if overwrite is True and (refusal := await overwrite_refusal(request)):
        raise refusal
    async with start_blocked(request):
        while True:
            revision, old = await rows.load(*names)
            is_free = overwrite is True or old in (None, data, row)
            if not is_free and loaded_row(request, old) != row:
                refuse_resets(request, data, row, old)
                return "exists"
            activation = request.activation
            if activation is not None and not activation.is_at_rest():
                activation.close("shutdown")
                await wait_for_entity(request.name, activation.is_at_rest)
                continue
            with suppress(Stale), request.logged("entity_written", logging.INFO):
                await rows.save(*names, revision, row, switch)
                break
        renew_feeds(request)
    request.store.log_cleaner().wake()
    if request.host and request.host.durables:
        request.host.durables.versions.note_stored(*names, row)
    expect_alarms(request)
    lines = changes_of(request, data, row, old).notes() if notes is True else ()
    return "\n".join(["created" if old is None else "replaced", *lines])


def _check_heads(logs: object) -> None:
    if not has_types(logs, str, int, int, int):
        raise BadArguments("each log needs a name, a generation and two numbers")


def _checked_entry(codec: EntryCodec, row: bytes) -> bytes:
    if len(row) > MAX_ENTRY:
        raise ConfigError(f"it has {len(row):,} bytes; the limit is {MAX_ENTRY:,}")
    return codec.rewrite(row)


def _loaded_entry(codec: EntryCodec, row: bytes | None) -> bytes | None:
    try:
        return None if row is None else codec.rewrite(row)
    except (DecodeError, NewerState):
        return None


def _are_same(
    codec: EntryCodec, stored: list[Row], given: list[Row], checked: list[Row]
) -> bool:
    """Return whether stored entries equal those of the file, or do so after a migration."""
    return len(stored) == len(given) and all(
        old[:2] == new[:2]
        and (old[2] in (raw[2], new[2]) or _loaded_entry(codec, old[2]) == new[2])
        for old, raw, new in zip(stored, given, checked, strict=True)
    )


def _read(
    kind: str, key: str, name: str, entries: list[Row], transaction: Transaction
) -> tuple[tuple[int, int] | None, list[Row]]:
    """Return the first and last number of a stored log, and its entries with these numbers."""
    if (head := read_heads(kind, key, transaction).get(name)) is None:
        return None, []
    stored: list[Row] = []
    log = kind, key, name, head.generation
    # The stored entries may be much larger than those of the file, so their bytes are limited.
    room = 4 * sum(len(row) + 100 for *_, row in entries) + 2**21
    if entries:
        stored = read_range(log, entries[0][0], entries[-1][0], room, transaction)
    return (head.first, head.last), stored


def _stage(
    kind: str,
    key: str,
    name: str,
    head: Head,
    entries: list[Row],
    logs: list[list[Any]],
    transaction: Transaction,
) -> None:
    log = {"kind": kind, "key": key, "name": name, "generation": head.generation}
    if entries[0][0] == head.first:
        numbers = {"id": -head.generation, "first": head.first, "last": head.last}
        transaction.execute(_PLAN_REMOVAL, **log, **numbers)
    for _, generation, *_ in logs:  # those that come later have no row yet
        is_kept = transaction.execute(_POSTPONE, id=-generation)
        if generation == head.generation and not is_kept:
            raise _expired(name)
    write_entries(_STAGE, log, entries, transaction)


def _switch(
    kind: str,
    key: str,
    logs: list[list[Any]],
    declared: str,
    overwrite: bool,  # noqa: FBT001
    transaction: Transaction,
) -> None:
    make_alarms_due(kind, key, transaction)
    stored = read_heads(kind, key, transaction)
    for name, generation, first, last in logs:
        if name in stored and not overwrite:  # the entity has appended meanwhile
            raise ConfigError(_ANOTHER.format(name))
        if first <= last and not transaction.execute(_CANCEL, id=-generation):
            raise _expired(name)
        discard(kind, key, transaction, name=name)
        head = Head(generation, first, last)
        add_head(kind, key, name, head, transaction, declared=declared)


def _expired(name: str) -> ClusterError:
    return ClusterError(f"the import of its log {name} has paused too long; repeat it")
