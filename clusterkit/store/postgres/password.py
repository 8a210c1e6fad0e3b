"""`Password`: gets the password of each new connection from the program's function.

Such a function typically asks a cloud provider's library for a token. It may be slow, raise
or hang, and it need not be thread-safe. So only one call runs at a time, in a thread of its
own. The exception is a call that hangs: a new call then starts while the old one still
runs. Nothing can end the thread of a hung call, so the new calls start at ever longer
intervals. Even a year of hung calls leaves fewer than 30 threads.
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
"""After this many hung calls in a row, each further call gets twice as much time as the
previous one before it counts as hung."""


class Password:
    """Calls the function that `place` names as `module:name`.

    `start` must run its argument in a new thread.
    """

    def __init__(self, place: str, start: Callable[[Callable[[], None]], None]) -> None:
        self._label = f"the store's password_function ({place})"
        self._start = start
        self._lock = threading.Lock()
        self._call: Future[str] | None = None
        self._began = 0.0
        self._hung = 0  # in a row
        name, _, path = place.partition(":")
        try:
            # Look in `sys.modules` first. The module may start a node while it is still
            # being imported, and `import_module` would then wait for that import to finish.
            module = sys.modules.get(name) or import_module(name)
            self._function: Any = reduce(getattr, path.split("."), module)
        except (ImportError, AttributeError) as error:
            raise ConfigError(f"{self._label}: {error}") from error
        if not callable(self._function) or inspect.iscoroutinefunction(self._function):
            raise ConfigError(f"{self._label} must be a plain def without arguments")

    def get(self, seconds: float) -> str:
        """Block for up to `seconds` and return a password, or raise `LoginFailed`.

        If the call takes longer, it keeps running, and the next `get` uses its result,
        unless the call is too old by then; see `STALE`.
        """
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
