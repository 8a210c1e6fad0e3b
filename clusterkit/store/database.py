"""`Database`: transactions with a time limit and retries, on any engine.

The code for rows, locks and reminders runs its SQL through this class:

    def release(transaction):
        transaction.execute("delete from ck_claim where owner = :owner", owner=owner)
        transaction.notify("freed", name)

    await database.transact(release)

PostgreSQL normally shows a commit only after the synchronous standby has confirmed it. But
if that wait is interrupted, for example by a restart, the commit becomes visible although
the standby may lack it. Each sign of such an interruption begins a new *epoch*. A request
returns only after some write of the current epoch has reached the standby, which then has
all earlier commits, too. So a failover to that standby loses nothing that a request has
returned. The exceptions are a save that has written nothing, and a request with
`needs_standby=False`: neither waits for the standby. And a node that has noticed no
interruption may show another node's interrupted commit, whose call has no answer yet.

`Database` also owns the store's background tasks. A node calls `open`, and starts `run`.
When the node shuts down, it calls `drain`, `cut` and `aclose`.
"""

from __future__ import annotations

import logging
import time
from functools import cached_property, partial
from math import inf
from typing import TYPE_CHECKING, Any, Final, TypeVar, get_args

import trio

from clusterkit.core.backoff import Backoff
from clusterkit.core.latencies import Histogram
from clusterkit.errors import StoreDown, StoreError, StoreFull, StoreReadOnly
from clusterkit.stalls import AwakeTimeout
from clusterkit.store.clock_guard import ClockGuard
from clusterkit.store.engine import (
    BACKGROUND,
    READS,
    Attempt,
    Mode,
    ReadOnly,
    Unavailable,
)
from clusterkit.store.setup.preparation import prepare
from clusterkit.store.time_limit import TimeLimit
from clusterkit.structured_logging import LogThrottle, log

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from random import Random

    from clusterkit.store.engine import ClockUser, Engine, Row, Transaction
    from clusterkit.store.location import StoreLocation
    from clusterkit.store.task_table import TaskTable

logger = logging.getLogger("clusterkit.store")

R = TypeVar("R")

BUILD_LOOK: Final = 0.25
"""Seconds allowed for finding out whether an index build has caused a write to time out."""

CLOSE_WAIT: Final = 1.0
"""Seconds that a node waits for its connections to close."""

FULL_FOR: Final = 300.0
"""Seconds for which the disk counts as full after a request has failed for lack of space. A
later success does not end that state, since a full disk still accepts the writes that need
no new page. The alert on crashing entities looks back over the same period."""

LISTEN_AGAIN: Final = 1.0
"""Seconds between two attempts to listen for notices."""

PROBE_AGAIN: Final = 0.5
"""Seconds before each probe of a store that is down."""

_NO_STANDBY: Final = (
    "it answers reads, but confirms no write; see whether its synchronous standby is "
    "connected"
)


class Database:
    """One node's use of the database of its store.

    Attributes:
        location: Where the store is.
        path: The real path of its SQLite file; None on other engines.
        timeout: The default time limit in seconds.
        rng: The node's random numbers.
        wall_clock: Returns the seconds since 1970 on the node's clock, not the store's.
        id: The random id that the store got with its tables; "" before `open`.
        retries: Number of attempts that have failed for a reason that may be temporary.
        durations: How long requests took with all their attempts, by mode.
        is_down: Whether a request has timed out, and none has succeeded since. The node then
            probes the store until it answers. See `read_in_background` for an exception.
        full_until: Until when `store_up` reports a full disk, in trio's time.
        answered_at: When a request has last succeeded, in trio's time.
        latency: The duration in seconds of the last batch that had one request, or of a
            quicker batch since then.
        is_closed: Whether `cut` was called.
        contended: A lock to hold around any transaction that may wait for a database lock
            of a frozen host. Such transactions then occupy only one connection between
            them, and leave the other connections free.
        before_up: Runs at the end of an outage, before `store_up` is logged.
        task_table: The application's own table of tasks, if it has attached one.
    """

    def __init__(
        self,
        engine: Engine,
        location: StoreLocation,
        timeout: float,
        rng: Random,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        self.location = location
        self.timeout = timeout
        self.rng = rng
        self.wall_clock = wall_clock
        self.id = ""
        self.retries = 0
        self.durations = {mode: Histogram() for mode in get_args(Mode)}
        self.is_down = False
        self.full_until = -inf
        self.answered_at, self.latency = -inf, 0.0
        self.is_closed = False
        self.contended = trio.StrictFIFOLock()
        self.before_up: Callable[[], None] = lambda: None
        self.task_table: TaskTable | None = None
        self._engine = engine
        self.path: str | None = getattr(engine, "path", None)
        self._nursery: trio.Nursery | None = None
        self._tasks_before_run: list[Callable[[], Awaitable[object]]] = []
        self._requests: dict[TimeLimit, None] = {}
        self._stop_exchanges = getattr(engine, "stop_exchanges", None)
        self._to_drain = 0  # how many tasks a shutdown must wait for
        self._drained = trio.lowlevel.ParkingLot()
        self._listeners: dict[str, list[Callable[[str], object]]] = {}
        self._listen_until = -inf
        self._listening: trio.CancelScope | None = None
        self._throttle = LogThrottle(trio.current_time)
        # During an outage this is a set. It is empty until the store answers again, and
        # then holds the requests from the outage that still run.
        self._outage_requests: set[TimeLimit] | None = None
        self._outage_logged = False
        self._is_probing = False
        self._replicated_epoch = object()

    def __repr__(self) -> str:
        state = "closed" if self.is_closed else "down" if self.is_down else "open"
        return f"<Database {self.location} {state}>"

    @cached_property
    def sweep_clock(self) -> ClockGuard:
        """The clock by which the sweep removes the expired outcomes of tasks.

        Operators see an outcome until it has expired by this clock.
        """
        return ClockGuard(self)

    async def transact(
        self, work: Callable[[Transaction], R], *, timeout: float | None = None
    ) -> R:
        """Run a function as one transaction, and return its result after the commit.

        Args:
            work: Runs statements. It runs in another thread, so it must not touch the node.
                It is repeated after a failure, even after a commit whose answer was lost.
                If it raises, nothing is committed. On PostgreSQL the isolation level is
                read committed.
            timeout: Seconds for all attempts together. None means `Config.store_timeout`,
                and that limit starts over while SQLite is building an index.

        Raises:
            StoreDown: No attempt succeeded in time, or the node has shut down.
            StoreError: The database refuses the work; nothing was committed.

        Cancellation:
            Returns at once. The work is committed only if its commit had begun.
        """
        (result, notices), _ = await self.request(
            lambda t: (work(t), t.notices), "transaction", timeout
        )
        for notice in notices:
            self._deliver(notice)
        return result

    async def read(self, template: str, /, **parameters: Any) -> list[Row]:
        """Return the rows of a query, without waiting for writers; see `transact`."""
        rows, _ = await self.request(
            lambda t: t.execute(template, **parameters), "read"
        )
        return rows

    async def read_in_background(
        self, work: Callable[[Transaction], R], timeout: float | None = None
    ) -> R:
        """Return the result of a read, on a connection that no actor call is waiting for.

        If this read times out without a failed attempt, and the store answers other requests,
        the store does not count as down. See `transact`.
        """
        result, _ = await self.request(work, "background", timeout)
        return result

    async def request(
        self,
        work: Callable[[Transaction], R],
        mode: Mode,
        timeout: float | None = None,
        *,
        needs_standby: bool = True,
    ) -> tuple[R, bool]:
        """Repeat work until it succeeds; see `transact`.

        If `needs_standby` is false, the result may reflect a commit that the standby lacks.

        Returns:
            Its result, and whether an earlier attempt may have been committed, too.
        """
        if self.is_closed:
            await trio.lowlevel.checkpoint()
            raise self.closed_error(in_doubt=False)
        seconds = self.timeout if timeout is None else max(0.0, timeout)
        backoff: Backoff | None = None
        failure: Unavailable | None = None
        attempt = Attempt()
        in_doubt = False
        is_guarded = needs_standby and self.id and self._epoch is not None
        is_lazy = self._stop_exchanges is not None
        while True:
            began = trio.current_time()
            with TimeLimit(seconds, began, is_lazy=is_lazy) as limit:
                self._requests[limit], attempt.limit = None, limit
                try:
                    while True:
                        run = self._run_replicated if is_guarded else self._engine.run
                        try:
                            result = await run(work, mode, attempt)
                        except Unavailable as error:
                            failure = error
                        else:
                            self._note_answer(limit)
                            return result, in_doubt
                        limit.arm()
                        backoff = backoff or Backoff(0.01, 0.25, inf, 0.25)
                        self.retries += 1
                        in_doubt = in_doubt or attempt.in_doubt
                        attempt = Attempt(follows_doubt=in_doubt)
                        await trio.sleep(backoff.next_pause(0.0, self.rng))
                except StoreError as error:
                    self._note_refusal(error)
                    if in_doubt or attempt.in_doubt:
                        raise StoreDown(
                            f"the write may have been done: {error}"
                        ) from error
                    raise
                finally:
                    del self._requests[limit]
                    self.durations[mode].add(trio.current_time() - began)
            if (
                timeout is not None
                or mode in READS
                or not await self._was_held_by_build()
            ):
                break
            in_doubt = in_doubt or attempt.in_doubt
            attempt = Attempt(follows_doubt=in_doubt)
        failure = attempt.delay or failure
        if mode in BACKGROUND and failure is None and await self._is_reachable(began):
            text = f"a read in the store {self.location} took over {seconds:g} s"
            raise StoreDown(text, "not done")
        self._begin_probes("read" if mode in READS else mode)
        failure = failure or Unavailable("no answer")
        raise self._mark_down(seconds, failure, in_doubt=in_doubt or attempt.in_doubt)

    async def run_alone(self, work: Callable[[Transaction], object]) -> None:
        """Make one attempt at work that may take hours, such as the build of an index.

        On PostgreSQL it has its own connection, and each statement commits by itself.

        Raises:
            Unavailable: Another attempt may succeed.
            StoreError: The database refuses the work.
        """
        if (run := getattr(self._engine, "run_alone", None)) is None:
            await self._engine.run(work, "transaction", Attempt())
        else:
            await run(work)

    async def probe(self, mode: Mode = "read") -> bool:
        """Return whether the store answers a trivial request in time."""
        try:
            await self.request(
                lambda t: t.execute("select 1"), mode, needs_standby=False
            )
        except StoreError:
            return False
        return True

    def listen(
        self, topic: str, callback: Callable[[str], object], seconds: float = inf
    ) -> None:
        """Call a function with the payload of each `Transaction.notify` of a topic.

        Notices are only hints that shorten a wait: they may arrive twice, or not at all. On
        SQLite and behind a pooler, a node receives only its own notices.

        Args:
            topic: One word.
            callback: Runs in the node's thread; it must not wait or raise.
            seconds: For how long to listen for the notices of other nodes, which occupies a
                connection. Call again with the same callback to extend the time.
        """
        callbacks = self._listeners.setdefault(topic, [])
        if callback not in callbacks:
            callbacks.append(callback)
        self._listen_until = max(self._listen_until, trio.current_time() + seconds)
        if self._listening is not None:
            self._listening.deadline = self._listen_until
        elif seconds:
            self._listening = trio.CancelScope()
            self.spawn(self._listen_while_needed)

    def spawn(self, function: Callable[..., Awaitable[object]], *args: object) -> None:
        """Start a task that is cancelled when the store closes. Do nothing if it has closed.

        If the task raises an exception, the node stops.
        """
        if self._nursery is None:
            self._tasks_before_run.append(partial(function, *args))
        elif not self.is_closed:
            self._nursery.start_soon(function, *args)

    def spawn_awaited(
        self, function: Callable[..., Awaitable[object]], *args: object
    ) -> None:
        """Start a task as `spawn` does, but let the node's shutdown wait a while for it."""
        self._to_drain += 1
        self.spawn(self._run_awaited, partial(function, *args))

    def closed_error(self, *, in_doubt: bool) -> StoreDown:
        """Return the error for a request that has failed because the node has shut down."""
        text = f"the store {self.location} is closed, because this node has ended"
        return StoreDown(text, "unknown" if in_doubt else "not done")

    async def open(self) -> None:
        """Create or check the tables; see `transact`."""
        self.id = await self.transact(partial(prepare, store=str(self.location)))

    async def run(self, *, task_status: trio.TaskStatus[None]) -> None:
        """Run the background tasks until `cut`."""
        async with trio.open_nursery() as self._nursery:
            try:
                while self._tasks_before_run:
                    self.spawn(self._tasks_before_run.pop(0))
                task_status.started()
                await trio.sleep_forever()
            finally:
                self.cut()

    async def drain(self, timeout: float) -> None:
        """Wait up to `timeout` seconds for the tasks of `spawn_awaited`."""
        with trio.move_on_after(timeout) as scope:
            while self._to_drain and not self.is_closed:
                await self._drained.park()
        if scope.cancelled_caught:
            log(logger, logging.WARNING, "store_not_drained", tasks=self._to_drain)

    def add_clock_user(self, user: ClockUser) -> None:
        """Register `user` to be told when a simulated store's clock skips ahead.

        With a real store this does nothing.
        """
        if (users := getattr(self._engine, "clock_users", None)) is not None:
            users.append(user)

    def cut(self) -> None:
        """Cancel all tasks, and fail all present and future requests."""
        self.is_closed = True
        self._drained.unpark_all()
        for limit in self._requests:
            limit.cancel()
        if self._stop_exchanges is not None:
            self._stop_exchanges()
        if self._nursery is not None:
            self._nursery.cancel_scope.cancel()

    async def aclose(self) -> None:
        """Call `cut`, and close the connections, even if the caller is cancelled."""
        self.cut()
        with trio.move_on_after(CLOSE_WAIT, shield=True):
            await self._engine.aclose()

    @property
    def may_have_standby(self) -> bool:
        """Whether its engine is a real PostgreSQL."""
        return self._epoch is not None

    @property
    def _epoch(self) -> object:
        """The present epoch; None for an engine that cannot have a standby."""
        return getattr(self._engine, "epoch", None)

    async def _run_replicated(
        self, work: Callable[[Transaction], R], mode: Mode, attempt: Attempt
    ) -> R:
        """Make one attempt, and return once the standby has all that the attempt has seen.

        A save that has written nothing does not wait for the standby.
        """
        epoch, attempt.replicated_epoch = self._epoch, self._replicated_epoch
        result = await self._engine.run(work, mode, attempt)
        if mode in READS and epoch is self._epoch is not self._replicated_epoch:
            attempt.delay = Unavailable(_NO_STANDBY)
            attempt.before_wait()
            await self._await_standby()
        if epoch is not self._epoch:
            if mode in READS:  # the rows may be those of a former primary
                raise Unavailable("a session has ended during the read")
        # A save that was refused has written nothing, so it has not waited for the standby.
        elif mode != "save" or result:
            self._replicated_epoch = epoch
        return result

    async def _await_standby(self) -> None:
        await self._engine.run(
            lambda _: None, "transaction", Attempt(follows_doubt=True)
        )

    async def _was_held_by_build(self) -> bool:
        """Return whether the build of an index explains why a write has timed out."""
        has_built = getattr(self._engine, "has_built", None)
        if has_built is not None and not self.is_closed:
            with AwakeTimeout(BUILD_LOOK):
                return await has_built(self.timeout) and not self.is_closed
        return False

    async def _run_awaited(self, function: Callable[[], Awaitable[object]]) -> None:
        try:
            await function()
        finally:
            self._to_drain -= 1
            self._drained.unpark_all()

    async def _is_reachable(self, since: float) -> bool:
        """Return whether the store has answered a request since a time, or does so now."""
        return self.answered_at > since or await self.probe()

    def _begin_probes(self, mode: Mode) -> None:
        if self.id and not self._is_probing:
            self._is_probing = True
            self.spawn(self._probe_while_down, mode)

    async def _probe_while_down(self, mode: Mode) -> None:
        """Probe in the mode that has failed: a locked SQLite file still answers reads."""
        while self.is_down:
            await trio.sleep(PROBE_AGAIN)
            if self.is_down:
                await self.probe(mode)
        self._is_probing = False

    async def _listen_while_needed(self) -> None:
        while trio.current_time() < self._listen_until:
            with trio.CancelScope(deadline=self._listen_until) as self._listening:
                await self._listen()
                # The engine has no notices. `_listening` stays set, so that `listen` does
                # not start this task again.
                return
        self._listening = None

    async def _listen(self) -> None:
        while True:
            try:
                return await self._engine.listen(self._deliver)
            except (Unavailable, StoreError) as error:
                if (more := self._throttle.due("listen")) is not None:
                    log(
                        logger, logging.INFO, "store_not_listening", error=error, **more
                    )
            await trio.sleep(LISTEN_AGAIN)

    def _deliver(self, notice: str) -> None:
        topic, _, payload = notice.partition(" ")
        for callback in self._listeners.get(topic, ()):
            callback(payload)

    def _note_refusal(self, error: StoreError) -> None:
        if isinstance(error, StoreFull):
            self.full_until = trio.current_time() + FULL_FOR

    def _note_answer(self, answered: TimeLimit) -> None:
        """Record a successful request, and end an outage if there is one.

        `store_up` is logged only when no request from the outage is still running, since
        such a request may yet fail.
        """
        self.answered_at = trio.current_time()
        if self._outage_requests is None:
            return
        older = self._outage_requests
        if self.is_down:
            self.is_down = False
            older.update(self._requests)
        older.intersection_update(self._requests)
        if older <= {answered}:
            self.before_up()
            if self._outage_logged:
                log(logger, logging.INFO, "store_up", store=str(self.location))
            self._outage_requests, self._outage_logged = None, False

    def _mark_down(
        self, seconds: float, failure: Unavailable, *, in_doubt: bool
    ) -> StoreError:
        """Mark an open store as down, and return the error for the failed request."""
        if self.is_closed:
            return self.closed_error(in_doubt=in_doubt)
        self.is_down, store, reason = True, str(self.location), str(failure)
        self._outage_requests = set()
        more = self._throttle.due("down") if self.id else None
        # The start of an outage is always logged. The throttle applies to further failures
        # during that outage, and to requests that fail while other requests succeed.
        is_silent = trio.current_time() - self.answered_at >= self.timeout / 2
        if more is None and self.id and is_silent and not self._outage_logged:
            more = {}
        if more is not None:
            self._outage_logged = True
            log(
                logger, logging.WARNING, "store_down", store=store, error=reason, **more
            )
        text = f"the store {store} was not available for {seconds:g} s: {reason}"
        if in_doubt:
            return StoreDown(f"{text}; the write may have been done")
        if isinstance(failure, ReadOnly):
            return StoreReadOnly(
                f"the store {store} was read-only for {seconds:g} s: {reason}; connect "
                "to a server that takes writes"
            )
        return StoreDown(text, "not done")
