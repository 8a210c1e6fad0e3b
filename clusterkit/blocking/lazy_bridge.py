"""`LazyBridge`: starts a node or client at its first use in each process.

The program has no earlier moment at which it could wait for the cluster. So the first
use waits until the node knows it, as long as the timeout of that use allows.
"""

from __future__ import annotations

import logging
import os
import threading
from math import inf
from typing import TYPE_CHECKING, Final

from clusterkit.blocking.bridge import Bridge
from clusterkit.blocking.creation import start
from clusterkit.blocking.setups import Setups
from clusterkit.bridge.creation import wait_for_cluster
from clusterkit.bridge.thread import GRACE
from clusterkit.clock import monotonic
from clusterkit.errors import ClusterError, NodeDown
from clusterkit.names import check_timeout
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.blocking.bridge import Limit
    from clusterkit.blocking.setups import Key, Setup
    from clusterkit.bridge.thread import NodeThread
    from clusterkit.names import Duration

logger = logging.getLogger("clusterkit.bridge")

TOO_EARLY: Final = "this node has not started yet; in its actors use self.node"

_beginning = threading.Lock()
"""Held while a start begins, so that two threads do not start a node twice."""


def _renew() -> None:
    global _beginning  # noqa: PLW0603 - another thread may have held it at the fork
    _beginning = threading.Lock()


os.register_at_fork(after_in_child=_renew)


class _Start:
    """One attempt to start a node. It has a thread, since its callers may give up.

    Attributes:
        bridge: The bridge to the node.
        started: Set when the node runs with all its setups, or has failed.
        arrived: Set when it also knows its cluster, or has failed.
        error: Why it has failed.
        is_closed: Whether the program has ended it.
    """

    def __init__(self, thread: NodeThread, setups: Setups) -> None:
        self.bridge = Bridge(thread)
        self.started, self.arrived = threading.Event(), threading.Event()
        self.error: BaseException | None = None
        self.is_closed = False
        self._setups = setups
        # At once, so that `close` finds a thread to end.
        self._wait_for_node = start(thread)
        self._starter = threading.Thread(
            target=self._run, name="clusterkit-start", daemon=True
        )
        self._starter.start()

    def _run(self) -> None:
        thread = self.bridge.thread
        try:
            self._wait_for_node()
            self._setups.repeat()
            self.started.set()
            self.bridge.run(wait_for_cluster, thread.node)
        except BaseException as error:  # noqa: BLE001 - `wait` raises it
            thread.close()
            self.error = thread.cause or error
            if not self.is_closed:  # perhaps nobody waits any more
                log(logger, logging.WARNING, "not_started", error=self.error)
        finally:
            self.started.set()
            self.arrived.set()

    @property
    def is_usable(self) -> bool:
        """Whether it belongs to this process, and is not to be tried again."""
        has_failed = self.error is not None and not self.is_closed
        return not has_failed and not self.bridge.thread.is_forked

    def wait(self, start_by: float = inf, cluster_by: float = inf) -> bool:
        """Wait for the node; return whether it runs.

        It waits until `start_by` for the start, and until `cluster_by` for the node to
        know its cluster. Both are times of `clock.monotonic`.

        Raises:
            Exception: Whatever has kept the node from starting.
        """
        if not self.arrived.is_set():
            thread = self.bridge.thread
            if thread.is_current and not hasattr(thread, "node"):
                raise ClusterError(TOO_EARLY)
            if thread.is_current or threading.current_thread() is self._starter:
                return True  # the start waits for this thread
            if not _wait(self.started, start_by):
                return False
            _wait(self.arrived, cluster_by)
        if self.error is not None:
            raise self.error
        return True


def _wait(event: threading.Event, deadline: float) -> bool:
    return event.wait(min(deadline - monotonic(), threading.TIMEOUT_MAX))


class LazyBridge(Bridge):
    """Starts the node or client at its first use in a process.

    `make` returns the thread of a new node. After a failed start, the next use tries
    again.
    """

    def __init__(self, make: Callable[[], NodeThread]) -> None:
        self.setups = self._setups = Setups()
        self._make = make
        self._running: _Start | None = None

    def __repr__(self) -> str:
        return f"<LazyBridge {self._running and self._running.bridge!r}>"

    @property
    def thread(self) -> NodeThread:
        """The node's thread in this process."""
        return self.started.thread

    @property
    def started(self) -> Bridge:
        """The bridge to the node of this process."""
        running = self._begin()
        running.wait()
        return running.bridge

    def within(
        self, timeout: Duration | None, default: Limit = "call_timeout"
    ) -> tuple[Bridge, Duration | None]:
        """Start the node if that is needed; see `Bridge.within`."""
        running = self._begin()
        if running.arrived.is_set() and running.error is None:
            return running.bridge, timeout
        if timeout is None:
            timeout = getattr(running.bridge.thread.config, default)
        seconds = check_timeout(timeout)
        # Even a start without any delay may outlast a short timeout.
        deadline = monotonic() + max(seconds, GRACE)
        # Leave the operation half of its time: it may not need the silent nodes.
        if not running.wait(deadline, deadline - seconds / 2 if seconds < inf else inf):
            raise NodeDown(
                f"this node or client has not started within {seconds:g} s, and goes on "
                "starting",
                "not sent",
            )
        return running.bridge, min(seconds, max(0.0, round(deadline - monotonic(), 2)))

    def inherited(self, key: Key) -> Setup | None:
        """Return a setup of a parent process, after this one has repeated it.

        A child that makes it as well, as in a hook after the fork, takes it over.
        """
        self._begin().wait()
        return self._setups.inherited(key)

    def _begin(self) -> _Start:
        """Return the start of this process; begin one if there is none."""
        running = self._running
        if running is None or not running.is_usable:
            with _beginning:
                running = self._running
                if running is None or not running.is_usable:
                    running = self._running = _Start(self._make(), self._setups)
        return running

    def after_fork(self, *, starts: bool) -> None:
        """Take over the setups of the parent process.

        Args:
            starts: Whether to start the node now if it has setups. A child that only
                listens to a channel never uses its client.
        """
        if self._tidy() and starts and self._setups:
            self._begin()

    def _tidy(self) -> bool:
        """Return whether the node still runs; if so, drop the setups that have ended."""
        running = self._running
        if running is None or running.is_closed or running.bridge.thread.is_over:
            return False
        if running.started.is_set():
            self._setups.tidy()
        return True

    def close(self) -> None:
        """End the node, if it runs in this process."""
        running = self._running
        if running is not None and running.is_usable:
            self._tidy()  # a process that is forked later still gets the others
            running.is_closed = True
            running.bridge.thread.close()
