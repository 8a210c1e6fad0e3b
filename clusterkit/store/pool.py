"""`Pool`: runs work on blocking connections, in threads.

On PostgreSQL without a pooler, a `Query` that is answered quickly needs no thread; see
`Exchange`.

If a task gives up waiting for a thread, the thread keeps its connection until it ends, and
still counts against the pool's size. So a database that hangs costs one thread for each
connection, however long it hangs.

All modes share the connections, and work takes the most recently used one. So a node that
does one thing at a time uses one connection, and the other connections stay idle until they
close. While requests overlap, however, each mode goes back to the connection that it used
last, because that connection has the mode's prepared plans.
"""

from __future__ import annotations

import os
import threading
import time
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

import trio

from clusterkit.store.engine import READS, Query, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from outcome import Outcome

    from clusterkit.store.engine import Attempt, Mode, Transaction

R = TypeVar("R")

SPARE: Final = 1.0
"""Seconds after which an idle connection closes, unless it is the last one. This is well
below `Config.store_timeout`, so that another node that finds the server full gets a
connection before it times out."""

STEADY: Final = 600.0
"""If a node has to reopen a connection soon after closing one, then for this many seconds
all its idle connections stay open for `linger` instead of `SPARE`."""


class Exchange(Protocol):
    """The statement of a `Query`, which the event loop sends and awaits without a thread.

    The next call of the connection's `run` picks up the statement's rows.
    """

    async def run(self) -> bool:
        """Send the statement without blocking; return whether the answer has come quickly."""
        ...

    def stop(self) -> None:
        """Make `run` return now."""
        ...

    def stop_if_slow(self) -> None:
        """Make `run` return if it has waited too long. The pool's reaper thread calls this."""
        ...

    def finish(self) -> None:
        """Block until the answer has come."""
        ...

    def close(self) -> None:
        """Forget the answer."""
        ...


class PooledConnection(Protocol):
    """A connection that opens when it is needed; one thread uses it at a time.

    A connection may also have a method `begin`, which takes the same arguments as `run` and
    returns an `Exchange` or None. Such a connection needs a pool with `linger`, because
    only that pool has a reaper thread to stop slow exchanges.
    """

    def run(self, work: Callable[[Transaction], R], mode: Mode, attempt: Attempt) -> R:
        """Block for one attempt; see `Engine.run`."""
        ...

    def sever(self) -> None:
        """Make `run` end soon, if possible. It is called from another thread."""
        ...

    def close(self) -> None:
        """Close the connection."""
        ...


class Pool:
    """The connections of one node.

    Args:
        connection: Returns a connection that is not open yet.
        transactions: How many transactions may run at a time. In addition, one request of
            each other mode may run.
        linger: Returns the seconds after which the last idle connection closes. Without
            it, all connections stay open.
    """

    def __init__(
        self,
        connection: Callable[[], PooledConnection],
        transactions: int,
        linger: Callable[[], float] | None = None,
    ) -> None:
        sizes = dict.fromkeys((*READS, "save"), 1) | {"transaction": transactions}
        self._semaphores = {mode: trio.Semaphore(n) for mode, n in sizes.items()}
        self._new = connection
        self._linger = linger
        self._idle: list[tuple[PooledConnection, float]] = []  # each with its last use
        self._busy: dict[Attempt, PooledConnection] = {}
        self._last_used: dict[Mode, PooledConnection] = {}
        self._exchanges: dict[Attempt, Exchange] = {}  # those that the loop waits for
        self._lock = threading.RLock()
        self._returned = threading.Condition(self._lock)  # only `_close` waits
        self._reaper: threading.Thread | None = None
        self._closing = threading.Event()
        self._process = os.getpid()
        self._reopen_window_end = self._keep_idle_until = self._overlapped_at = -inf

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {len(self._busy)} busy>"

    async def run(
        self, work: Callable[[Transaction], R], mode: Mode, attempt: Attempt
    ) -> R:
        """Make one attempt; see `Engine.run`."""
        places = self._semaphores[mode]
        await trio.lowlevel.checkpoint_if_cancelled()
        try:
            places.acquire_nowait()
        except trio.WouldBlock:
            attempt.before_wait()
            await places.acquire()
        exchange, thread = None, None
        try:
            connection = self._take(attempt, mode)
            try:
                if isinstance(work, Query) and hasattr(connection, "begin"):
                    exchange = connection.begin(work, mode, attempt)
                if exchange is not None:
                    self._exchanges[attempt] = exchange
                    if await exchange.run():
                        return self._run_work(work, mode, attempt, exchange)
            # Start the thread even after a cancellation. An exchange may already have sent
            # its statement, and a thread must then wait for the answer.
            finally:
                self._exchanges.pop(attempt, None)
                if attempt in self._busy and self._process == os.getpid():
                    thread = self._start_thread(work, mode, attempt, exchange)
            assert thread is not None  # noqa: S101 - only `_run_work` ends an attempt
            attempt.before_wait()
            result: R = await thread()
            return result
        finally:
            attempt.given_up = True
            if self._process == os.getpid():
                if thread is None:
                    places.release()
                elif attempt in self._busy:
                    self._sever(attempt)

    async def aclose(self) -> None:
        """Close all connections; see `Engine.aclose`."""
        if self._process == os.getpid():
            await trio.to_thread.run_sync(
                self._close, abandon_on_cancel=True, limiter=trio.CapacityLimiter(1)
            )

    def _sever(self, attempt: Attempt) -> None:
        with self._lock:
            if attempt in self._busy:
                self._busy[attempt].sever()

    def _take(self, attempt: Attempt, mode: Mode) -> PooledConnection:
        with self._lock:
            self._start_reaper()
            now, place = time.monotonic(), -1
            if self._busy:
                self._overlapped_at = now
            if now - self._overlapped_at < SPARE / 4:
                for n, (idle, _) in enumerate(self._idle):
                    if idle is self._last_used.get(mode):
                        place = n
            if not self._idle and now < self._reopen_window_end:
                self._keep_idle_until = now + STEADY
            connection = self._idle.pop(place)[0] if self._idle else self._new()
            self._busy[attempt] = self._last_used[mode] = connection
        return connection

    def _start_thread(
        self,
        work: Callable[[Transaction], R],
        mode: Mode,
        attempt: Attempt,
        exchange: Exchange | None,
    ) -> Callable[[], Awaitable[R]]:
        """Finish an attempt in a thread; return a function that awaits the result.

        The mode's semaphore is released when the thread ends.
        """
        token, ended = trio.lowlevel.current_trio_token(), trio.Event()
        outcomes: list[Outcome[R]] = []

        def end() -> None:
            self._semaphores[mode].release()
            ended.set()

        def deliver(outcome: Outcome[R]) -> None:
            outcomes.append(outcome)
            with suppress(trio.RunFinishedError):
                token.run_sync_soon(end)

        async def result() -> R:
            await ended.wait()
            return outcomes.pop().unwrap()

        use = partial(copy_context().run, self._run_work, work, mode, attempt, exchange)
        try:
            trio.lowlevel.start_thread_soon(use, deliver, "clusterkit store")
        except RuntimeError:  # no thread is left
            if exchange is not None:
                self._busy[attempt].close()
            self._give_back(attempt, has_failed=True)
            raise
        return result

    def _run_work(
        self,
        work: Callable[[Transaction], R],
        mode: Mode,
        attempt: Attempt,
        exchange: Exchange | None,
    ) -> R:
        """Run the work on the attempt's connection, and give that back to the pool."""
        has_failed = False
        try:
            if exchange is None:
                attempt.check()
            else:
                exchange.finish()
            return self._busy[attempt].run(work, mode, attempt)
        except Unavailable:
            has_failed = True
            raise
        finally:
            if exchange is not None:
                exchange.close()
            self._give_back(attempt, has_failed=has_failed)

    def _give_back(self, attempt: Attempt, *, has_failed: bool) -> None:
        with self._lock:
            # A connection that has failed goes to the bottom of the stack. If the server is
            # full, the retry can succeed only on a connection that is already open.
            place = 0 if has_failed else len(self._idle)
            if has_failed:
                self._last_used.clear()
            self._idle.insert(place, (self._busy.pop(attempt), time.monotonic()))
            if self._closing.is_set():
                self._returned.notify()

    def _start_reaper(self) -> None:
        if self._reaper is None and self._linger is not None:
            reaper = threading.Thread(
                target=self._reap,
                args=(self._linger,),
                name="clusterkit store reaper",
                daemon=True,
            )
            reaper.start()
            self._reaper = reaper

    def _reap(self, linger: Callable[[], float]) -> None:
        """Stop slow exchanges and close idle connections, until no connection is left."""
        while not self._closing.wait(SPARE / 4):
            for exchange in self._exchanges.copy().values():
                exchange.stop_if_slow()
            with self._lock:
                if not self._idle and not self._busy:
                    self._reaper = None
                    return
                now, last = time.monotonic(), len(self._idle) - 1
                spare = linger() if now < self._keep_idle_until else SPARE
                expired = [
                    connection
                    for n, (connection, used) in enumerate(self._idle)
                    if now - used > (linger() if n == last else spare)
                ]
                if expired and last:
                    self._reopen_window_end = now + linger()
                self._idle = [each for each in self._idle if each[0] not in expired]
            for connection in expired:
                connection.close()

    def _close(self) -> None:
        self._closing.set()
        with self._lock:
            self._returned.wait_for(lambda: not self._busy)
            idle, self._idle, reaper = self._idle, [], self._reaper
        for connection, _ in idle:
            connection.close()
        if reaper is not None:
            reaper.join()
