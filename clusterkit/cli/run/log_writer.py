"""Writes log lines in a thread, so that a log that nobody reads stops nothing.

If the reader of a pipe stalls, or a terminal is held by Ctrl-S, a write blocks for as
long. The event loop therefore only queues its lines. If too many are waiting, the
oldest are dropped and counted: the last lines before a crash say most.
"""

from __future__ import annotations

import logging
import os
import select
import threading
from collections import deque
from functools import partial
from typing import Final

MAX_QUEUED_BYTES: Final = 1 << 20
"""Bytes of lines that may wait to be written."""

FLUSH_TIMEOUT: Final = 5.0
"""Seconds without any progress after which `finish` gives up."""

logger = logging.getLogger("clusterkit.cli")


class LogWriter(logging.Handler):
    """Writes records to a descriptor without ever making the caller wait.

    Where lines were dropped, the log has a line `log_dropped` with their number. After
    `finish`, and in forked children, which have no copy of the thread, lines are
    written by the caller.

    Args:
        descriptor: Where to write; it stays open.
        encoding: The encoding of the text.
        most: Bytes of lines that may wait.
    """

    def __init__(
        self, descriptor: int, encoding: str = "utf-8", most: int = MAX_QUEUED_BYTES
    ) -> None:
        super().__init__()
        self._descriptor = descriptor
        self._encoding = encoding
        self._most = most
        self._lines: deque[bytes] = deque()
        self._bytes = self._dropped = self._written = 0
        self._busy = False
        self._direct = False
        self._change = threading.Condition()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._write_directly)
        threading.Thread(target=self._run, name="clusterkit log", daemon=True).start()

    def emit(self, record: logging.LogRecord) -> None:
        """Queue a record."""
        try:
            line = self._line(record)
        except Exception:  # noqa: BLE001 - as all handlers do
            self.handleError(record)
            return
        if self._direct:
            self._write(line)
            return
        with self._change:
            self._lines.append(line)
            self._bytes += len(line)
            while self._bytes > self._most and len(self._lines) > 1:
                self._bytes -= len(self._lines.popleft())
                self._dropped += 1
            self._change.notify_all()

    def finish(self, timeout: float = FLUSH_TIMEOUT) -> bool:
        """Wait until all lines are written; return whether they are.

        Args:
            timeout: Seconds without any progress after which to give up.
        """
        if self._direct:
            return True
        with self._change:
            while self._lines or self._busy:
                moved = partial(self._has_moved, self._written)
                if not self._change.wait_for(moved, timeout):
                    return False
            self._direct = True
        return True

    def _has_moved(self, written: int) -> bool:
        return self._written != written

    def _run(self) -> None:
        while True:
            with self._change:
                self._change.wait_for(lambda: self._lines)
                self._busy = True
                line = self._lines.popleft()
                self._bytes -= len(line)
                dropped, self._dropped = self._dropped, 0
            written = self._write(self._gap(dropped) + line)
            with self._change:
                self._busy = False
                self._written += 1
                if not written:
                    self._dropped += dropped + 1
                self._change.notify_all()

    def _write(self, data: bytes) -> bool:
        """Write all of it, however long that takes; return False if it failed."""
        while data:
            try:
                data = data[os.write(self._descriptor, data) :]
            except BlockingIOError:  # another program has made the pipe non-blocking
                select.select([], [self._descriptor], [])
            except OSError:
                return False  # a full disk, or the reader has gone
        return True

    def _line(self, record: logging.LogRecord) -> bytes:
        return f"{self.format(record)}\n".encode(self._encoding, "replace")

    def _gap(self, dropped: int) -> bytes:
        """Return the line that says how many lines were dropped here, if any."""
        if not dropped:
            return b""
        fields = {"event": "log_dropped", "fields": {"lines": dropped}}
        text, args = "log_dropped lines=%d", (dropped,)
        return self._line(
            logger.makeRecord(
                logger.name, logging.WARNING, "", 0, text, args, None, extra=fields
            )
        )

    def _write_directly(self) -> None:
        self._direct = True
