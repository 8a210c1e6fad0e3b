"""`entity import`: read a whole file of JSON Lines, then have the owners store its rows.

In between the rows wait in a temporary file, the `Spool`. So a mistake in the last line
changes nothing, also if the lines come from a pipe, and memory does not grow with the file.
"""

from __future__ import annotations

import sqlite3
from contextlib import aclosing, closing
from typing import TYPE_CHECKING, Final, TypeVar

import trio

from clusterkit.cli.entity.input_file import read_pieces
from clusterkit.cli.entity.logs import LogImport
from clusterkit.cli.entity.progress import Progress
from clusterkit.cli.entity.row_lines import parse_line
from clusterkit.cli.entity.spool import Spool
from clusterkit.cli.errors import UsageError
from clusterkit.errors import ClusterError, ConfigError, MessageTooLarge
from clusterkit.inspection.rows import EXISTS
from clusterkit.node.commands.specs.entity import BATCH
from clusterkit.text.json_lines import ObjectReader, TooLong
from clusterkit.text.lines import NotText

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.cli.entity.invocation import Invocation
    from clusterkit.text.json_lines import JsonLine

    Batch = dict[str, tuple[int, bytes]]  # the line and the row of each key

T = TypeVar("T")

BATCH_BYTES: Final = 512 * 1024
"""Bytes of the rows of a batch, unless it has only one."""

_OUTCOMES: Final = ("created", "replaced", "unchanged")


async def import_rows(invocation: Invocation) -> None:
    """Import the file, or standard input.

    Raises:
        Incomplete: The file has mistakes, or the owners have refused some rows.
        ClusterError: The file cannot be read, or the node has refused or failed.
    """
    if invocation.values["file"] == "-" and invocation.output.at_prompt:
        raise UsageError("standard input has the commands here; name a file")
    await invocation.ask("import", rows={})  # a refusal comes before the long part
    try:
        with closing(Spool()) as spool:
            await _read_file(invocation, spool)
            if not (total := spool.count_states()):
                invocation.output.note("the input is empty")
            await _send(invocation, spool, total)
    except sqlite3.Error as error:
        raise ClusterError(
            f"cannot keep the rows in a temporary file: {error}; let TMPDIR name a folder "
            "with room for them"
        ) from error


async def _read_file(invocation: Invocation, spool: Spool) -> None:
    """Put the lines into the spool, and report their mistakes."""
    file = invocation.values["file"]
    progress = Progress(invocation, _OUTCOMES, "nothing is imported")
    reader, total = ObjectReader(), 0
    try:
        with progress:
            async with aclosing(read_pieces(file)) as pieces:
                async for data in pieces:
                    for found in reader.feed(data):
                        line = found.line
                        if wrong := found.mistake or _keep(
                            spool, invocation.name, found
                        ):
                            progress.fail(f"line {line}", wrong, line=line)
                        total += 1
                        if total % BATCH == 0:  # one line may have them all
                            progress.show(f"{total:,} read")
                            await trio.lowlevel.checkpoint()
    except (TooLong, NotText) as error:
        raise ClusterError(f"{error}; nothing is imported") from error
    await _report_mistakes(progress, spool)


async def _report_mistakes(progress: Progress, spool: Spool) -> None:
    if not progress.counts["failed"]:  # otherwise each bad line would also leave a gap
        mistakes = spool.mistakes()
        while found := await _next_of(mistakes):
            line, mistake = found
            progress.fail(f"line {line}", mistake, line=line)
    if progress.counts["failed"]:
        progress.report("nothing is imported, so correct the file and repeat")


async def _next_of(items: Iterator[T]) -> T | None:
    """Take an item in a thread, since the connection must answer during a long query."""
    return await trio.to_thread.run_sync(lambda: next(items, None))


def _keep(spool: Spool, kind: str, found: JsonLine) -> str:
    """Add a line to the spool; return what is wrong with it, or ""."""
    try:
        spool.add(found.line, parse_line(kind, found.value or {}))
    except ConfigError as error:
        return str(error)
    return ""


async def _send(invocation: Invocation, spool: Spool, total: int) -> None:
    overwrite = invocation.values.get("overwrite") is True
    room = min(BATCH_BYTES, invocation.client.node.max_message // 2)
    with Progress(invocation, _OUTCOMES, "repeat the command for the rest") as progress:
        progress.total = total

        def fail(line: int, key: str, why: str) -> None:
            progress.fail(
                f"line {line}: {invocation.name}/{key}", why, line=line, key=key
            )

        batches = _batches(spool, room)
        while batch := await _next_of(batches):
            logs = LogImport(spool, progress, [*batch], room)
            await logs.stage()
            for key, (line, why) in logs.failures.items():
                fail(line, key, why)
            rows = {k: row for k, (_, row) in batch.items() if k not in logs.failures}
            try:
                results = await invocation.ask(
                    "import", rows=rows, overwrite=overwrite, logs=logs.heads()
                )
            except MessageTooLarge as error:
                results = [["", str(error)]] * len(rows)
            for key, (outcome, why) in zip(rows, results, strict=True):
                if outcome in _OUTCOMES:
                    progress.add(outcome)
                    place = f"line {batch[key][0]}: {invocation.name}/{key}"
                    for note in [*why.splitlines(), *logs.notes.get(key, ())]:
                        progress.warn(place, note)
                else:
                    fail(batch[key][0], key, why or EXISTS)
    progress.report()


def _batches(spool: Spool, room: int) -> Iterator[Batch]:
    """Yield the keys in batches. Their entries count, so a key with a long log is alone."""
    batch: Batch = {}
    size = 0
    for line, key, row, entry_bytes in spool.states():
        more = len(key.encode()) + len(row) + entry_bytes
        if batch and (len(batch) == BATCH or size + more > room):
            yield batch
            batch, size = {}, 0
        batch[key] = line, row
        size += more
    if batch:
        yield batch
