"""`Password`: gets the password of each new connection from the program's function.

Such a function asks a cloud's library for a token. It may be slow, raise or hang, and need
not be safe in several threads. So one call runs at a time, in a thread of its own. Only a
call that hangs gets a successor beside it. Nothing can end its thread, so the successors
come ever more slowly: a year of them leaves fewer than 30 threads.
"""

from __future__ import annotations

import inspect
import sys
import threading
import time
from concurrent.futures import Future
from functools import partial, reduce
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ConfigError
from clusterkit.store.engine import LoginFailed

if TYPE_CHECKING:
    from collections.abc import Callable

STALE: Final = 30.0
"""Seconds after which a call counts as hung, and its result as too old."""

PROMPT_SUCCESSORS: Final = 8
"""Hung calls in a row after which each further one gets twice as long as the last."""


class Password:
    """The function at a place `module:name`; `start` runs something in a new thread."""

    def __init__(self, place: str, start: Callable[[Callable[[], None]], None]) -> None:
        self._label = f"the store's password_function ({place})"
        self._start = start
        self._lock = threading.Lock()
        self._call: Future[str] | None = None
        self._began = 0.0
        self._hung = 0  # in a row
        name, _, path = place.partition(":")
        try:
            # A module may start a node while it is imported; an import would wait for it.
            module = sys.modules.get(name) or import_module(name)
            self._function: Any = reduce(getattr, path.split("."), module)
        except (ImportError, AttributeError) as error:
            raise ConfigError(f"{self._label}: {error}") from error
        if not callable(self._function) or inspect.iscoroutinefunction(self._function):
            raise ConfigError(f"{self._label} must be a plain def without arguments")

    def get(self, seconds: float) -> str:
        """Block for a password, or raise `LoginFailed`. A slow call serves the next try."""
        with self._lock:
            is_running = (call := self._call) is not None and not call.done()
            hung = self._hung + 1 if is_running else 0
            patience = STALE * 2 ** max(0, hung - PROMPT_SUCCESSORS)
            if call is None or time.monotonic() - self._began > patience:
                call = Future()
                self._start(partial(self._run, call))
                self._hung = hung
                self._call, self._began = call, time.monotonic()
        try:
            failure = call.exception(seconds)
        except TimeoutError:
            remedy = "give it a timeout and a cache, or raise store_timeout"
            raise LoginFailed(
                f"{self._label} takes over {seconds} s; {remedy}"
            ) from None
        with self._lock:
            if self._call is call:
                self._call = None
        if failure is not None:
            raise LoginFailed(f"{self._label} {failure}")
        return call.result()

    def _run(self, call: Future[str]) -> None:
        try:
            found = self._function()
        except BaseException as error:  # noqa: BLE001 - its text may quote a secret
            mistake = f"raised {type(error).__name__}; call it yourself to see why"
        else:
            text = found.rstrip("\r\n") if isinstance(found, str) else ""
            if text and text.isprintable():
                call.set_result(text)
                return
            mistake = (
                f"returned a {type(found).__name__}; it must return one line of text"
            )
        call.set_exception(LoginFailed(mistake))
