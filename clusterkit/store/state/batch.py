"""`BatchQueue`: the requests that arrive during one transaction share the next one.

A batch has one time limit. If the store does not answer within that limit, the batch fails,
and so do the queued requests that have already waited for that long. So in an outage no
caller waits for more than twice the limit. After such a timeout the next batches are
smaller, in case the batch's size was the cause.
"""

from __future__ import annotations

from collections import OrderedDict
from copy import copy
from itertools import islice, takewhile
from math import inf
from typing import TYPE_CHECKING, Final, Generic, TypeVar

import trio

from clusterkit.config import MIB
from clusterkit.errors import StoreDown, StoreError, StoreReadOnly

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence

    from clusterkit.store.database import Database

Q = TypeVar("Q")
A = TypeVar("A")

BATCH: Final = 1_000
"""Most requests in a batch."""

BATCH_BYTES: Final = 8 * MIB
"""Bytes after which a batch takes no further request."""

LOAD_BYTES: Final = MIB
"""Most bytes of values that a batch loads, unless its first value alone is larger. The node
decodes them all without yielding to other tasks."""

FEW: Final = 16
"""After a slow batch of only a few requests, the next batch may still have up to this many.
Comparing the durations of the two batches reveals the store's latency."""

QUICK: Final = 0.02
"""A batch that takes fewer seconds than this does not reduce the size from `BATCH`."""

GROWTH: Final = 4
ALIKE: Final = 1.25
"""Two batches count as equally fast if their durations differ by at most this factor."""

QUEUE: Final = 200_000
"""Most requests that wait; enough for every actor of a full node at once."""

QUEUE_BYTES: Final = 256 * MIB
"""Further requests are refused once the queued requests have this many bytes."""


class BatchSize:
    """Adapts the size of batches to the speed of the store.

    A batch should take a third of the store's timeout plus the store's *latency*, but
    normally no more than 60 % of the timeout. The rest of the timeout is a reserve for a
    store that slows down.

    The latency is the time that a distant store needs for any batch, however small. Smaller
    batches would not save that time. The latency is estimated from a batch of one request,
    in any queue of the node, or from two batches of very different sizes that take about
    equally long. Any quicker batch lowers the estimate.

    Attributes:
        most: The most requests that the next batch may have.
        seconds: A further cap on how long a batch should take, for callers with short
            timeouts.
        usual_seconds: How long the quicker of the last two batches took.
    """

    def __init__(self, database: Database) -> None:
        self.most, self.seconds = BATCH, inf
        self.usual_seconds = self._last_seconds = self._latency = 0.0
        self._database = database
        self._sample = 0, 0.0  # the size and time of a batch to compare with

    def __repr__(self) -> str:
        return f"<BatchSize {self.most}>"

    def of(self, limit: int) -> int:
        """Return a byte limit, scaled down by the same factor as the number of requests."""
        return limit * self.most // BATCH

    @property
    def most_waiting(self) -> int:
        """How many requests may wait for the next batch.

        With a long latency this can be more than `most`, because `most` then grows slowly
        and lags behind what the store can take.
        """
        lags = self._latency > self._database.timeout / 6 and self.seconds == inf
        return min(self.most * (GROWTH if lags else 1), BATCH)

    @property
    def room(self) -> int:
        """Bytes of values that a batch may load."""
        return self.of(LOAD_BYTES)

    def note(self, size: int | None, seconds: float, *, has_failed: bool) -> None:
        """Adjust the size after a batch of `size` requests has ended.

        `size` is None if the batch was full because it had reached its byte limit.
        """
        size, timeout = size or self.most, (database := self._database).timeout
        if has_failed:
            if seconds > timeout * 3 / 4:  # the size may be the cause
                self.most = max(min(size, self.most) // GROWTH, 1)
                self._sample, self._latency = (0, 0.0), 0.0
            return
        last, self._last_seconds = self._last_seconds, seconds
        # A batch of one request sets the latency only for later batches. A single slow
        # request is no reason to make batches larger.
        latency = min(database.latency, seconds)
        database.latency = seconds if size == 1 else latency
        if seconds < QUICK and self.most == BATCH:
            self.usual_seconds = self._latency = seconds
            return
        self.usual_seconds = min(seconds, last)
        other_size, other = self._sample
        self._latency = max(min(self._latency, seconds), latency)
        if max(seconds, other) > ALIKE * min(seconds, other):
            self._sample = size, seconds
        elif not size < 2 * other_size < 4 * size:
            self._sample, self._latency = (size, seconds), min(seconds, other)
        target = min(timeout / 3 + self._latency, timeout * 0.6, self.seconds)
        target = max(target, min(2 * self._latency, timeout * 2 / 3))
        most = int(size * target / seconds) if seconds else BATCH
        if seconds <= ALIKE * self._latency:
            # The batch took hardly longer than the latency, so the next one may be larger.
            # But what looks like latency could be a wait for rows that other nodes have
            # locked. So limit the growth, such that the larger batch ends in time even then.
            growth = min(GROWTH, timeout * 0.8 / max(seconds, QUICK))
            most = max(most, self.most, int(size * growth))
        elif 2 * size <= (few := min(self.most, FEW)):
            most = max(most, few)
        # After a batch of one request, allow at least two requests, so that there are
        # batches of different sizes to compare.
        self.most = min(max(most, 2 if size == 1 else 1), BATCH)


class _Item(Generic[Q, A]):
    __slots__ = ("answer", "done", "request", "since", "size")

    answer: A | StoreError

    def __init__(self, request: Q, size: int) -> None:
        self.request = request
        self.size = size
        self.since = trio.current_time()
        self.done = trio.Event()


class BatchQueue(Generic[Q, A]):
    """A bounded queue of requests, and the task that runs them in batches.

    Args:
        database: Runs the task.
        run: Returns an answer or an error for each request of a batch, in order. It may
            answer only the first requests, but at least one. The unanswered requests then
            begin the next batch.

    Attributes:
        size: The size of its batches.
        batches: Number of batches so far.
        answered: Number of requests that got an answer.
        failed: Number of requests that got an error.
    """

    def __init__(
        self,
        database: Database,
        run: Callable[[list[Q]], Awaitable[Sequence[A | StoreError]]],
    ) -> None:
        self.batches = self.answered = self.failed = 0
        self._database = database
        self._run = run
        self.size = BatchSize(database)
        # Twice the number that `run` recently answered at once.
        self._max_answerable = BATCH
        self._queue: OrderedDict[_Item[Q, A], None] = OrderedDict()
        self._bytes = 0
        self._idle = trio.lowlevel.ParkingLot()
        database.spawn(self._serve)

    def __repr__(self) -> str:
        return f"<BatchQueue {self.waiting} waiting>"

    @property
    def waiting(self) -> int:
        """Number of requests that are in no batch yet."""
        return len(self._queue)

    @property
    def places(self) -> int:
        """How many more requests fit into the next batch."""
        return self.size.most_waiting - len(self._queue)

    async def submit(self, request: Q, size: int = 0) -> A:
        """Return the answer to a request of `size` bytes.

        Raises:
            StoreError: The request has failed, or the queue is full.

        Cancellation:
            Withdraws the request, unless its batch has begun.
        """
        await trio.lowlevel.checkpoint_if_cancelled()
        item: _Item[Q, A] = _Item(request, size)
        if self._database.is_closed:
            self._fail([item], self._database.closed_error(in_doubt=False))
        elif self.waiting >= QUEUE or self._bytes >= QUEUE_BYTES:
            text = (
                f"{self.waiting} requests with {self._bytes} bytes wait for the store "
                f"{self._database.location}; send fewer at a time"
            )
            self._fail([item], StoreDown(text, "not done"))
        else:
            self._queue[item] = None
            self._bytes += size
            if self._idle:
                self._idle.unpark()
        try:
            await item.done.wait()
        finally:
            self._remove(item)
        if isinstance(item.answer, StoreError):
            raise copy(item.answer)  # each caller needs a traceback of its own
        return item.answer

    async def _serve(self) -> None:
        batch: list[_Item[Q, A]] = []
        try:
            while True:
                while not self._queue:
                    await self._idle.park()
                (batch, is_full), began = self._pop_batch(), trio.current_time()
                has_failed = False
                try:
                    await self._run_batch(batch)
                except (StoreDown, StoreReadOnly) as error:
                    self._fail_overdue(batch, error)
                    has_failed = True
                # The batch also counts as full if `run` left requests unanswered, which
                # happens when the answers have too many bytes.
                is_full |= batch[-1] in self._queue
                size = None if is_full else len(batch)
                self.size.note(size, trio.current_time() - began, has_failed=has_failed)
                batch = []
        finally:
            self._fail(batch, self._database.closed_error(in_doubt=True))
            self._fail(self._queue, self._database.closed_error(in_doubt=False))

    def _pop_batch(self) -> tuple[list[_Item[Q, A]], bool]:
        """Remove and return the next batch, and whether it has reached its byte limit."""
        batch, size = [], 0
        most = min(self.size.most, self._max_answerable)
        for item in list(islice(self._queue, most)):
            self._remove(item)
            batch.append(item)
            size += item.size
            if size >= self.size.of(BATCH_BYTES):
                return batch, True
        return batch, False

    async def _run_batch(self, batch: list[_Item[Q, A]]) -> None:
        self.batches += 1
        try:
            answers = await self._run([item.request for item in batch])
        except (StoreDown, StoreReadOnly):
            raise
        except StoreError as error:
            if len(batch) == 1:
                self._fail(batch, error)
                return
        else:
            for item, answer in zip(batch, answers, strict=False):
                self._finish(item, answer)
            self._put_back(batch[len(answers) :])
            fitted = len(answers) if len(answers) < len(batch) else self._max_answerable
            self._max_answerable = min(2 * fitted, BATCH)
            return
        for item in batch:  # one by one, so that only the request at fault fails
            await self._run_batch([item])

    def _put_back(self, items: list[_Item[Q, A]]) -> None:
        for item in reversed(items):
            self._queue[item] = None
            self._queue.move_to_end(item, last=False)
            self._bytes += item.size

    def _fail_overdue(self, batch: list[_Item[Q, A]], error: StoreError) -> None:
        self._fail(batch, error)
        database = self._database
        before = trio.current_time() - database.timeout
        text = f"the store {database.location} was not available for {database.timeout:g} s"
        overdue = takewhile(lambda item: item.since <= before, self._queue)
        is_down = isinstance(error, StoreDown)
        self._fail(overdue, StoreDown(text, "not done") if is_down else error)

    def _fail(self, items: Iterable[_Item[Q, A]], error: StoreError) -> None:
        for item in list(items):
            self._remove(item)
            if not item.done.is_set():
                self._finish(item, error)

    def _finish(self, item: _Item[Q, A], answer: A | StoreError) -> None:
        if isinstance(answer, StoreError):
            self.failed += 1
        else:
            self.answered += 1
        item.answer = answer
        item.done.set()

    def _remove(self, item: _Item[Q, A]) -> None:
        if item in self._queue:
            del self._queue[item]
            self._bytes -= item.size
