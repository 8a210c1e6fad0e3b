"""`MetricsReader`: lets any thread read the metrics of a node.

Only the node's thread reads the node, so messages need no lock. Other threads ask it for
a snapshot, and take the last one if it does not answer in time.
"""

from __future__ import annotations

import time
from concurrent.futures import Future
from threading import Lock
from typing import TYPE_CHECKING

import trio

from clusterkit.metrics.node_meter import NodeMeter
from clusterkit.metrics.series import GAUGES

if TYPE_CHECKING:
    from clusterkit.metrics.series import Sample
    from clusterkit.node.node import ClusterNode


class MetricsReader:
    """Takes snapshots of one node; create it in the node's thread.

    Attributes:
        meter: Reads the node.
        thread: Guard for the node's thread.
    """

    def __init__(self, node: ClusterNode) -> None:
        self.meter = NodeMeter(node)
        self.thread = node._runtime.thread
        self._event_bus = node._event_bus
        self._token = trio.lowlevel.current_trio_token()
        self._lock = Lock()
        self._last = time.monotonic(), [*self.meter.samples()]
        self._pending: Future[None] | None = None
        self._final: Future[None] = Future()
        node._ending.at_end(lambda: self._read(self._final))

    @property
    def has_ended(self) -> bool:
        """Whether the node has shut down, or has failed to start."""
        return self._event_bus.closed

    def request(self) -> Future[None]:
        """Ask for a snapshot. Requests to a blocked event loop do not pile up."""
        request: Future[None] = Future()
        if self._final.done():
            return self._final
        if self.has_ended:
            request.set_result(None)
        elif self.thread.is_here:
            self._read(request)
        else:
            with self._lock:
                if self._pending is not None:
                    return self._pending
                self._pending = request
            try:
                self._token.run_sync_soon(self._answer, request)
            except trio.RunFinishedError:  # the node has just ended
                request.set_result(None)
        return request

    def samples(self, request: Future[None]) -> list[Sample]:
        """Return the latest snapshot. That of a node which has ended has no gauges.

        Raises:
            Exception: What has kept the node from answering the request.
        """
        if is_fresh := request.done():
            request.result()
        taken, samples = self._last
        if self.has_ended:
            return [("node_ready", (), 0), *(s for s in samples if s[0] not in GAUGES)]
        age = 0.0 if is_fresh else time.monotonic() - taken
        return [("snapshot_age_seconds", (), age), *samples]

    def _answer(self, request: Future[None]) -> None:
        with self._lock:
            self._pending = None
        self._read(request)

    def _read(self, request: Future[None]) -> None:
        try:
            self._last = time.monotonic(), [*self.meter.samples()]
        except Exception as error:  # noqa: BLE001 - it fails the scrape, not the node
            request.set_exception(error)
        else:
            request.set_result(None)
