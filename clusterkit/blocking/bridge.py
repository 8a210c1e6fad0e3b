"""`Bridge`: passes requests to a node's thread, and blocks the caller until they end."""

from __future__ import annotations

import asyncio
from functools import partial
from math import inf
from threading import TIMEOUT_MAX, Lock
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias

from trio.lowlevel import in_trio_task

from clusterkit.bridge.bridge import BaseBridge
from clusterkit.bridge.requests import BridgeRequest, RunAsync
from clusterkit.bridge.thread import GRACE, NodeThread
from clusterkit.errors import ClusterError
from clusterkit.runtime.thread_guard import ForeignThread

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.blocking.setups import Setups
    from clusterkit.names import Duration

Limit: TypeAlias = Literal[
    "call_timeout", "durable_timeout", "busy_wait", "stream_timeout"
]
"""The field of `Config` that has the default timeout of an operation."""

SIGNAL_CHECK: Final = 1.0
"""Seconds after which a wait without a timeout lets Python run signal handlers. A signal
does not interrupt a wait if it arrives just before it, or in another thread."""


class Bridge(BaseBridge[Literal[False]]):
    """Passes requests from any thread to a node's thread, and blocks until they end.

    Attributes:
        setups: The calls that a forked process repeats; None if it cannot use the node.
    """

    is_async = False
    setups: Setups | None = None

    @property
    def started(self) -> Bridge:
        """The bridge to the running node; a `LazyBridge` waits for its start."""
        return self

    def within(
        self, timeout: Duration | None, default: Limit = "call_timeout"
    ) -> tuple[Bridge, Duration | None]:
        """Return the bridge for an operation, and the time that is left of its timeout.

        Only `LazyBridge` uses up time here, to start its node. If `timeout` is None,
        the field of `Config` that `default` names applies.

        Raises:
            NodeDown: This operation starts the node, and the start outlasts the timeout.
        """
        return self, timeout

    def within_call(
        self, actor: str, timeout: Duration | None
    ) -> tuple[Bridge, Duration | None]:
        """Like `within`, for a call whose actor may turn out to be a durable entity."""
        bridge, left = self.within(timeout)
        has_default = timeout is None and left is not None  # the node has just started
        if has_default and bridge.thread.runtime.durable.is_durable(str(actor)):
            return bridge, None
        return bridge, left

    def check_caller(self, thread: NodeThread) -> None:
        """Raise if this thread must not wait for the node's thread."""
        if thread.is_current and in_trio_task():
            raise ClusterError(
                "a handler must not block the node's own thread: write "
                "`await self.node.call(…)` instead, or await a reference"
            )
        if thread.is_current:
            raise ClusterError(
                "a blocking call would wait for ever, since the node runs in the asyncio "
                "loop of this thread: await the node of clusterkit.aio instead, or make "
                "the call in another thread"
            )
        if thread.loop is not None and running_loop() is thread.loop:
            raise ClusterError(
                "a blocking call would hold the asyncio loop that the node's handlers "
                "may need: await the node of clusterkit.aio instead"
            )

    def execute(
        self,
        request: BridgeRequest,
        timeout: float = inf,
        undo: Callable[[Any], Awaitable[object]] | None = None,
    ) -> Any:
        """Submit a request and wait for its outcome; see `BaseBridge.execute`."""
        thread = self.thread
        self.check_caller(thread)
        waiting = Lock()
        waiting.acquire()
        request.on_done = waiting.release
        thread.submit(request)
        try:
            seconds = SIGNAL_CHECK if timeout == inf else timeout + GRACE
            while not waiting.acquire(timeout=min(seconds, TIMEOUT_MAX)):
                if timeout != inf:
                    break
        except BaseException:
            self._withdraw(request)
            if undo is not None:
                waiting.acquire()
                if request.error is None:
                    self.execute(RunAsync(partial(undo, request.value)))
            raise
        if not request.is_over:
            return self._give_up(request, timeout)
        return request.outcome()


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Return the asyncio loop that runs in this thread, if any."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


class OnThreads(ForeignThread):
    """Refuses an `ActorRef` in other threads, with an error that says what to use."""

    def error(self) -> ClusterError:
        """Return the error for a use in this thread."""
        if self._thread.copied:
            return super().error()
        return ClusterError(
            "this reference works in actors and messages; in another thread write "
            "node.ref(Counter, ref.name, at=ref.node), with the node or client of "
            "clusterkit.blocking"
        )
