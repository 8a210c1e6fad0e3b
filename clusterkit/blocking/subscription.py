"""`BlockingSubscription`: the updates of a feed, for any thread."""

from __future__ import annotations

from math import inf
from threading import Lock
from typing import TYPE_CHECKING, Generic, TypeVar

from clusterkit.blocking.bridge import SIGNAL_CHECK
from clusterkit.bridge.requests import RunAsync
from clusterkit.bridge.thread import FORKED
from clusterkit.clock import monotonic
from clusterkit.errors import ClusterError, NodeDown
from clusterkit.names import check_timeout

if TYPE_CHECKING:
    from typing import Self

    from clusterkit.actors.subscription import SubscribeOptions, Update
    from clusterkit.blocking.bridge import Bridge
    from clusterkit.names import Duration

E_co = TypeVar("E_co", covariant=True)


class BlockingSubscription(Generic[E_co]):
    """The updates of a feed, for one thread; see `Subscription`.

        with chat.subscribe(Chat.events) as updates:
            for update in updates:
                print(update.value)

    Args:
        bridge: The bridge to the node's thread.
        terms: The feed, and the options of the subscription.
    """

    __slots__ = ("_bridge", "_cursor")

    def __init__(self, bridge: Bridge, terms: SubscribeOptions) -> None:
        self._bridge = bridge
        self._cursor = bridge.thread.runtime.cursor(terms, bridge.soon)

    def __repr__(self) -> str:
        return f"<BlockingSubscription {self._cursor!r}>"

    @property
    def error(self) -> Exception | None:
        """Why nothing arrives at present; None while the host serves the feed."""
        return self._cursor.error

    def __enter__(self) -> Self:
        self._bridge.execute(RunAsync(self._cursor.open), undo=self._cursor.undo_open)
        return self

    def __exit__(self, *_: object) -> None:
        if not self._bridge.thread.is_forked:
            self._cursor.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Update[E_co]:
        """Wait for the next update, without a time limit."""
        update = self._next(inf)
        if update is None:
            raise StopIteration
        return update

    def next(self, timeout: Duration) -> Update[E_co]:
        """Wait for the next update, but only for some time.

        Args:
            timeout: Seconds to wait at most.

        Raises:
            TimeoutError: No update has arrived. The subscription goes on, and loses
                nothing.
            NodeDown: This node or client has ended, or the block was left.
            NoSuchEntity: The entity was deleted, and no update is left.
        """
        update = self._next(check_timeout(timeout))
        if update is None:
            raise NodeDown("this subscription has ended, with its block or its node")
        return update

    def next_nowait(self) -> Update[E_co] | None:
        """Return the next update or None; see `Subscription.next_nowait`."""
        return self._cursor.take()

    def _next(self, timeout: float) -> Update[E_co] | None:
        cursor, deadline = self._cursor, monotonic() + timeout
        while (update := cursor.take()) is None and not cursor.has_ended:
            if (left := deadline - monotonic()) <= 0:
                why = "" if cursor.error is None else f": {cursor.error}"
                raise TimeoutError(f"no update within {timeout:g} s{why}")
            self._wait(min(left, SIGNAL_CHECK))
        return update

    def _wait(self, seconds: float) -> None:
        if self._bridge.thread.is_forked:
            raise ClusterError(FORKED)
        self._bridge.check_caller(self._bridge.thread)
        asleep = Lock()
        asleep.acquire()
        if self._cursor.may_sleep(asleep.release):
            try:
                asleep.acquire(timeout=seconds)
            finally:
                self._cursor.stop_sleeping()
