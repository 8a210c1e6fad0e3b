"""`PgExchange`: a statement that the node's event loop awaits itself, without a thread.

Waking a thread, and being woken by it, takes more CPU time than the statement does. The
event loop never blocks, because a thread takes over an exchange that is slow or large.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import psycopg
import trio
from psycopg.waiting import Ready, Wait

if TYPE_CHECKING:
    from collections.abc import Callable

    from psycopg.abc import PQGen

    from clusterkit.store.engine import Row
    from clusterkit.store.postgres.session import PgSession

PATIENCE: Final = 0.05
"""Seconds without an answer after which a thread takes over. Unlike the event loop, the
thread can have the server probed for the cause of the silence."""


class PgExchange:
    """See `pool.Exchange`; `PgSession.exchange` makes it.

    Args:
        session: The session, which runs no other statement until `close`.
        steps: The generator of `Plans.run`, which has not begun.
    """

    def __init__(self, session: PgSession, steps: PQGen[list[Row]]) -> None:
        self._session = session
        self._rows: list[Row] = []
        self._steps = steps
        self._wanted: Wait | None = None
        self._error: Exception | None = None
        self._token = trio.lowlevel.current_trio_token()
        self._since = time.monotonic()  # when bytes have last moved
        self._is_awaited = False

    async def run(self) -> bool:
        """Send the statement; return whether the answer has come quickly."""
        self._step(self._steps.send, None)
        self._is_awaited = True
        try:
            while self._wanted == Wait.R:
                await self._session.wait_readable()
                self._step(self._steps.send, Ready.R)
                # Arm the time limit now, because `stop_if_slow` would never stop an answer
                # that keeps trickling in.
                if self._wanted is not None:
                    self._session.attempt.before_wait()
        except trio.ClosedResourceError:  # from `stop`
            return False
        finally:
            self._is_awaited = False
        return self._wanted is None

    def stop_if_slow(self) -> None:
        """Make `run` return if the server has been silent for too long.

        The reaper thread calls this. A trio deadline would cost the event loop further
        wake-ups.
        """
        if time.monotonic() - self._since > PATIENCE:
            with suppress(trio.RunFinishedError):
                self._token.run_sync_soon(self.stop)

    def finish(self) -> None:
        """Block until the answer has come, or the session has ended."""
        while self._wanted is not None:
            try:
                ready = self._session.ready(self._wanted, self._since)
            except psycopg.Error as error:
                self._step(self._steps.throw, error)
            else:
                self._step(self._steps.send, ready)

    def result(self) -> list[Row]:
        """Return the rows, or raise the statement's error."""
        if self._error is not None:
            raise self._error
        return self._rows

    def close(self) -> None:
        """Let the session run statements again."""
        self._session.begun = self._error = None

    def stop(self) -> None:
        """Make `run` return now."""
        if self._is_awaited:
            self._session.stop_waiting()

    def _step(self, resume: Callable[[Any], Wait], value: object) -> None:
        self._wanted, self._since = None, time.monotonic()
        try:
            self._wanted = resume(value)
        except StopIteration as end:
            self._rows = end.value
        except Exception as error:  # noqa: BLE001 - `result` raises it
            self._error = error
