"""The log of a node in the foreground: one line on stderr for each event."""

from __future__ import annotations

import json
import logging
import os
import sys
import threading
from contextlib import contextmanager
from io import UnsupportedOperation
from typing import TYPE_CHECKING

from clusterkit.cli.output.printer import REFUSED, discard
from clusterkit.cli.run.log_writer import FLUSH_TIMEOUT, LogWriter
from clusterkit.cli.startup import PROGRAM
from clusterkit.json_logs import JsonFormatter, timestamp
from clusterkit.structured_logging import message_of, trace_fields
from clusterkit.text.escapes import continued
from clusterkit.text.tracebacks import escaped_traceback

if TYPE_CHECKING:
    from collections.abc import Iterator


class LineFormatter(logging.Formatter):
    """Formats a record as `TIME LEVEL LOGGER EVENT key=value …`, with the time in UTC.

    A record of the program has its text there instead, escaped. A traceback follows.

    Args:
        worker: The name of the worker that writes the log; it becomes a field.
    """

    def __init__(self, worker: str | None = None) -> None:
        super().__init__()
        self._own = {} if worker is None else {"worker": worker}

    def format(self, record: logging.LogRecord) -> str:
        """Return the line for a record."""
        first, newline, rest = message_of(record).partition("\n")
        fields = trace_fields(record) | self._own
        ids = "".join(f" {key}={value}" for key, value in fields.items())
        text = f"{record.levelname} {record.name} {first}{ids}{newline}{rest}"
        line = f"{timestamp(record)} {continued(text)}"
        error = record.exc_info[1] if record.exc_info else None
        if error is not None:  # `exc_text` may be that of another formatter
            return f"{line}\n{escaped_traceback(error)}"
        return line + continued(f"\n{record.exc_text}") if record.exc_text else line


class WorkerJsonFormatter(JsonFormatter):
    """Adds the member `worker`, with the name of the worker that writes the log."""

    def __init__(self, worker: str) -> None:
        super().__init__()
        self._end = f', "worker": {json.dumps(worker)}}}'

    def format(self, record: logging.LogRecord) -> str:
        """Return the line for a record."""
        return super().format(record).removesuffix("}") + self._end


@contextmanager
def log_to_stderr(
    *, as_json: bool = False, all_loggers: bool = False, worker: str | None = None
) -> Iterator[None]:
    """Write clusterkit's log to stderr for the length of the block, from INFO up.

    The program never waits for the reader of the log, except at the end of the block:
    there the last lines are written, unless nobody reads them. Then stderr is given up,
    since whatever the program printed there would keep it from ending.

    Args:
        as_json: Whether each line is a JSON object.
        all_loggers: Whether to write the program's own lines, too, unless it has given
            the root logger a handler.
        worker: The name that each line has, if several workers share stderr.
    """
    handler: logging.Handler
    try:
        handler = LogWriter(sys.stderr.fileno(), sys.stderr.encoding)
    except UnsupportedOperation:  # a program has an object of its own as stderr
        handler = logging.StreamHandler()
    if as_json:
        handler.setFormatter(WorkerJsonFormatter(worker) if worker else JsonFormatter())
    else:
        handler.setFormatter(LineFormatter(worker))
    logger = logging.getLogger("clusterkit")
    former = logger.level
    source = logging.root if all_loggers and not logging.root.handlers else logger
    source.addHandler(handler)
    logger.setLevel(logging.INFO)
    try:
        yield
    except BaseException:
        if PROGRAM:
            _end_without_reader()
        raise
    finally:
        source.removeHandler(handler)
        logger.setLevel(former)
        if isinstance(handler, LogWriter) and not handler.finish():
            discard(sys.stderr)


def _end_without_reader() -> None:
    """End the program soon, even if nobody reads the error that it is about to print."""
    timer = threading.Timer(2 * FLUSH_TIMEOUT, os._exit, [REFUSED])
    timer.daemon = True
    timer.start()
