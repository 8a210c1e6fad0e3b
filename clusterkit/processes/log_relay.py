"""Passes a child's log records on to the handlers of its parent.

A child has the handlers that its imports and Django's settings have made, but not those that
the program has added at its start. So where the child's handlers end, the record goes on in the
parent. It travels on its own socket, because a child's threads may log between calls.
"""

from __future__ import annotations

import logging
import os
import pickle  # noqa: TID251 - only between a process and its own child
import sys
import threading
import traceback
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

from clusterkit.processes.frames import framed, read_frame
from clusterkit.structured_logging import OwnHandler

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

T = TypeVar("T")

_SCALARS: Final = frozenset({str, int, float, bool, bytes, type(None)})
_PASSED: Final = "_clusterkit_passed"


class LogSettings(NamedTuple):
    """What a child has to know about the logging of its parent.

    Attributes:
        levels: The levels of the enabled loggers that have a level or a handler.
        handled: The names of those that have a handler.
        lowest: The lowest level that a handler takes.
        disabled: The argument of `logging.disable`.
    """

    levels: dict[str, int]
    handled: list[str]
    lowest: int
    disabled: int

    @classmethod
    def current(cls) -> LogSettings:
        """Describe this process."""
        root, levels, handled, lowest = logging.root, {}, [], logging.WARNING
        for logger in root, *root.manager.loggerDict.values():
            if not isinstance(logger, logging.Logger) or logger.disabled:
                continue
            if heard := [it.level for it in logger.handlers if _is_real(it)]:
                handled.append(logger.name)
                lowest = min(lowest, *heard)
            if heard or logger.level or logger is root:
                levels[logger.name] = logger.level
        return cls(levels, handled, lowest, root.manager.disable)


class LogSender(logging.Handler):
    """Stands in for the parent's handlers in a child.

    An empty frame asks the parent to confirm the records before it.
    """

    def __init__(self, parent: socket.socket, settings: LogSettings) -> None:
        super().__init__(settings.lowest)
        self._parent, self._pid, self._settings = parent, os.getpid(), settings
        self._loggers = [*map(logging.getLogger, settings.handled)]
        self._is_confirmed = True
        logging.lastResort = self
        self._take_levels()

    def import_with(self, work: Callable[[], T]) -> T:
        """Let modules set their logging up, as they have in the parent before its own set-up.

        `basicConfig` would do nothing beside this handler.
        """
        modules = len(sys.modules)
        for logger in self._loggers:
            logger.removeHandler(self)
        try:
            return work()
        finally:
            for logger in self._loggers:
                logger.addHandler(self)
            if len(sys.modules) != modules:
                self._take_levels()

    def _take_levels(self) -> None:
        for name, level in self._settings.levels.items():
            logger = logging.getLogger(name)
            logger.disabled = (
                False  # `dictConfig` disables the loggers that exist already
            )
            if level != logger.level and (level or logger is logging.root):
                logger.setLevel(level)
        logging.disable(self._settings.disabled)

    def emit(self, record: logging.LogRecord) -> None:
        """Send a record once, although several of its loggers may have this handler."""
        if hasattr(record, _PASSED) or (logger := _first_unserved(record)) is None:
            return
        try:
            frame = framed(pickle.dumps((logger.name, self._fields(record))))
            setattr(record, _PASSED, True)
            if not self._send(frame):
                logging.StreamHandler().emit(record)
        except Exception:  # noqa: BLE001 - as in any handler
            self.handleError(record)

    def wait_until_logged(self) -> None:
        """Wait until the parent's handlers have taken all records so far."""
        if self._is_confirmed:
            return
        self.acquire()
        try:
            if self._send(framed(b"")):
                with suppress(ConnectionError):  # the parent has ended
                    self._parent.recv(1)
            self._is_confirmed = True
        finally:
            self.release()

    def _send(self, frame: bytes) -> bool:
        """Return False in a fork of the child, and if the parent does not read."""
        if os.getpid() != self._pid:
            return False
        try:
            self._parent.sendall(frame)
        except ConnectionError:
            return False
        self._is_confirmed = False
        return True

    def _fields(self, record: logging.LogRecord) -> dict[str, Any]:
        self.format(record)  # sets `message` and `exc_text`
        # Filters hide secrets in the arguments, and error trackers group by the template. An
        # argument that is no plain data is not pickled, since it may be huge or lazy.
        args = _by_items(record.args, _Text)
        fields = vars(record) | {"exc_info": None, "args": args}
        if args and _formatted(record.msg, args) != record.message:
            fields |= {"msg": record.message, "args": ()}
        return {name: _by_items(value, _portable) for name, value in fields.items()}


class _Text:
    """Prints like the object that it stands for."""

    def __init__(self, value: object) -> None:
        self._text, self._representation = str(value), repr(value)

    def __str__(self) -> str:
        return self._text

    def __repr__(self) -> str:
        return self._representation


def _formatted(template: object, args: Any) -> str | None:
    with suppress(TypeError):  # as for `%d` with a number of numpy
        return str(str(template) % args)
    return None


def _by_items(value: Any, convert: Callable[[Any], object], depth: int = 5) -> Any:
    """Return plain data as it is, but with each other object in it converted."""
    if type(value) in _SCALARS:
        return value
    inner = partial(_by_items, convert=convert, depth=depth - 1)
    if depth and type(value) is dict:
        return {inner(key): inner(item) for key, item in value.items()}
    if depth and type(value) in {list, tuple}:
        return type(value)(map(inner, value))
    return convert(value)


def _is_real(handler: logging.Handler) -> bool:
    return not isinstance(handler, LogSender | OwnHandler | logging.NullHandler)


def _first_unserved(record: logging.LogRecord) -> logging.Logger | None:
    """Return the logger from which a record meets no more handlers of the child."""
    logger: logging.Logger | None = logging.getLogger(record.name)
    first = logger
    while logger is not None:
        handlers, logger = logger.handlers, logger.parent if logger.propagate else None
        if any(map(_is_real, handlers)):
            first = logger
    return first


def _portable(value: object) -> object:
    try:
        pickle.loads(pickle.dumps(value))  # noqa: S301 - our own pickle
    except Exception:  # noqa: BLE001 - a value's own code may raise anything
        return str(value)
    return value


class LogReceiver:
    """The parent's thread that logs the records of one child, until that child ends.

    Attributes:
        context: The variables that filters and handlers see, such as the id of a request.
    """

    def __init__(self, child: socket.socket) -> None:
        self._child, self.context = child, Context()
        self._thread = threading.Thread(
            target=self._receive, name="clusterkit child log", daemon=True
        )
        try:
            self._thread.start()
        except RuntimeError:  # Python is exiting, so the child has to write to stderr
            child.close()

    def wait(self) -> None:
        """Give the last records of a dead child a moment, since they may say why it died."""
        if self._thread.is_alive() and self._thread is not threading.current_thread():
            self._thread.join(1)

    def _receive(self) -> None:
        with self._child, suppress(EOFError, ConnectionError):
            while True:
                if frame := read_frame(self._child):
                    self.context.run(_log, frame)
                else:
                    self._child.sendall(b".")


def _log(frame: bytearray) -> None:
    try:
        name, fields = pickle.loads(frame)  # noqa: S301 - from our own child
        logger, record = logging.getLogger(name), logging.makeLogRecord(fields)
        # Only a record's own logger filters it.
        (logger.handle if name == record.name else logger.callHandlers)(record)
    except Exception:  # noqa: BLE001 - as in any handler; the child would wait for this thread
        traceback.print_exc()
