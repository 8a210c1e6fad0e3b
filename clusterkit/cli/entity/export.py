"""`entity export`: write the rows of a kind as JSON Lines, a page at a time."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.entity.export_file import (
    LineWriter,
    check_replaceable,
    inherited_descriptor,
    opened,
)
from clusterkit.cli.entity.pages import EntryPages, TablePages
from clusterkit.cli.entity.progress import Progress
from clusterkit.cli.entity.row_lines import (
    ROUNDED,
    EntryLine,
    entry_line_of,
    has_big_integer,
    line_of,
    log_line_of,
)
from clusterkit.cli.output.printer import OutputLost
from clusterkit.errors import ClusterError, NoSuchActor
from clusterkit.text.paths import full_path

if TYPE_CHECKING:
    from clusterkit.cli.entity.invocation import Invocation

_STDOUT: Final = 1


async def export_rows(invocation: Invocation) -> None:
    """Write the lines to the file, or to stdout.

    Raises:
        ClusterError: The file is no export of the kind or cannot be written, or the node
            has refused or failed.
    """
    file = invocation.values.get("file", "-")
    path = Path(full_path(file)).absolute()  # noqa: ASYNC240 - it reads no file
    if file == "-" or inherited_descriptor(path) == _STDOUT:
        progress = Progress(invocation, ("exported",), "the output is incomplete")
        progress.is_shown &= not sys.stdout.isatty()
        with progress:
            try:
                await _write_pages(progress, LineWriter(sys.stdout.fileno()))
            except OSError as error:
                if isinstance(error, BrokenPipeError | ClusterError):
                    raise
                raise OutputLost(error.strerror or str(error)) from error
        progress.report(on_stdout=False)
        return
    with Progress(invocation, ("exported",), f"{file} is not written") as progress:
        try:
            await check_replaceable(path, invocation.name)
            with opened(path) as descriptor:
                writer = LineWriter(descriptor, compresses=path.suffix.lower() == ".gz")
                await _write_pages(progress, writer)
                await writer.finish()
        except OSError as error:
            if isinstance(error, ClusterError):  # a timeout is both
                raise
            raise ClusterError(f"cannot write {file}: {error.strerror}") from error
    progress.report(f"{file} lacks those that failed" * bool(progress.counts["failed"]))


async def _write_pages(progress: Progress, writer: LineWriter) -> None:
    kind = progress.invocation.name
    async for page in TablePages(progress):
        lines = {key: line_of(kind, key, row) for key, row in page["rows"]}
        for key, line in lines.items():
            if has_big_integer(line):
                progress.warn(f"{kind}/{key}", ROUNDED)
        await writer.write([*lines.values()])
        progress.add("exported", len(page["rows"]))
        await _write_logs(progress, writer, page)
        if not (progress.counts.total() or page["is_hosted"]):
            raise NoSuchActor(
                f"the kind {kind} has neither a host nor a stored key; `entities` lists "
                "the kinds"
            )


async def _write_logs(
    progress: Progress, writer: LineWriter, page: dict[str, Any]
) -> None:
    """Write the logs of a page's keys, up to the last numbers that their states had."""
    kind, current, expected = progress.invocation.name, None, 0
    async for key, log, last, part in EntryPages(progress, page):
        lines = [entry_line_of(kind, EntryLine(key, log, *e)) for e in part["entries"]]
        if any(map(has_big_integer, lines)):
            progress.warn(f"{kind}/{key}: log {log:.100}", ROUNDED)
        if (key, log) != current:
            lines.insert(0, log_line_of(kind, key, log, part["first"], last))
        elif part["first"] != expected:
            progress.fail_key(key, f"log {log:.100}: a trim has overtaken the export")
        current, expected = (key, log), part["next"]
        await writer.write(lines)
        progress.add("entries", len(part["entries"]))
