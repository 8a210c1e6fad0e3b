"""`entity export`: write the rows of a kind as JSON Lines, a page at a time."""

from __future__ import annotations

import os
import sys
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkstemp
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.cli.entity.pages import EntryPages, Pages
from clusterkit.cli.entity.progress import Progress
from clusterkit.cli.entity.row_lines import (
    EntryLine,
    entry_line_of,
    line_of,
    log_line_of,
)
from clusterkit.cli.output.printer import OutputLost
from clusterkit.errors import ClusterError, NoSuchActor
from clusterkit.net.disk import sync, sync_folder
from clusterkit.text.paths import full_path

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.cli.entity.invocation import Invocation


async def export_rows(invocation: Invocation) -> None:
    """Write the lines to the file, or to stdout.

    Raises:
        ClusterError: The file cannot be written, or the node has refused or failed.
    """
    file = invocation.values.get("file", "-")
    if file == "-":
        progress = Progress(invocation, ("exported",), "the output is incomplete")
        progress.is_shown &= not sys.stdout.isatty()
        with progress:
            try:
                await _write_pages(invocation, progress, sys.stdout.fileno())
            except OSError as error:
                if isinstance(error, BrokenPipeError | ClusterError):
                    raise
                raise OutputLost(error.strerror or str(error)) from error
        progress.report(on_stdout=False)
        return
    with Progress(invocation, ("exported",), f"{file} is not written") as progress:
        try:
            with _replacing(Path(full_path(file))) as descriptor:
                await _write_pages(invocation, progress, descriptor)
        except OSError as error:
            if isinstance(error, ClusterError):  # a timeout is both
                raise
            raise ClusterError(f"cannot write {file}: {error.strerror}") from error
    progress.report(f"{file} lacks those that failed" * bool(progress.counts["failed"]))


async def _write_pages(
    invocation: Invocation, progress: Progress, descriptor: int
) -> None:
    kind = invocation.name
    async for page in Pages(invocation, progress):
        await _write_lines(descriptor, [line_of(kind, *row) for row in page["rows"]])
        progress.add("exported", len(page["rows"]))
        await _write_logs(invocation, progress, descriptor, page)
        if not (progress.counts.total() or page["is_hosted"]):
            raise NoSuchActor(
                f"the kind {kind} has neither a host nor a stored key; `entities` lists "
                "the kinds"
            )


async def _write_logs(
    invocation: Invocation, progress: Progress, descriptor: int, page: dict[str, Any]
) -> None:
    """Write the logs of a page's keys, up to the last numbers that their states had."""
    kind, current, expected = invocation.name, None, 0
    async for key, log, last, part in EntryPages(invocation, progress, page):
        lines = [entry_line_of(kind, EntryLine(key, log, *e)) for e in part["entries"]]
        if (key, log) != current:
            lines.insert(0, log_line_of(kind, key, log, part["first"], last))
        elif part["first"] != expected:
            progress.fail_key(key, f"log {log:.100}: a trim has overtaken the export")
        current, expected = (key, log), part["next"]
        await _write_lines(descriptor, lines)
        progress.add("entries", len(part["entries"]))


async def _write_lines(descriptor: int, lines: list[str]) -> None:
    text = "".join(f"{line}\n" for line in lines)
    # In a thread: the connection has to answer the node while a slow reader blocks.
    await trio.to_thread.run_sync(_write, descriptor, text, abandon_on_cancel=True)


def _write(descriptor: int, text: str) -> None:
    """Write UTF-8 whatever the locale is, and without a buffer that Ctrl-C waits for."""
    rest = memoryview(text.encode())
    while rest:
        rest = rest[os.write(descriptor, rest) :]


@contextmanager
def _replacing(path: Path) -> Iterator[int]:
    """Open a file that only its owner can read; it gets its name when it is whole."""
    if path.exists() and not path.is_file():  # a device or a pipe
        with path.open("wb") as opened:
            yield opened.fileno()
        return
    path = path.resolve()
    descriptor, partial = mkstemp(".part", f"{path.name[:100]}.", path.parent)
    try:
        with os.fdopen(descriptor, "wb"):
            yield descriptor
            sync(descriptor)
        Path(partial).replace(path)
        sync_folder(path.parent)
    finally:
        Path(partial).unlink(missing_ok=True)
