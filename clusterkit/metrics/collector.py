"""`Metrics`: the middleware of nodes, and their collector in a registry."""

from __future__ import annotations

from concurrent.futures import wait
from importlib.util import find_spec
from threading import TIMEOUT_MAX, Lock
from typing import TYPE_CHECKING, ClassVar

from clusterkit.actors.middleware import Middleware
from clusterkit.errors import ConfigError, not_installed
from clusterkit.metrics.reader import MetricsReader
from clusterkit.names import Duration, check_timeout
from clusterkit.node.node import ClusterNode

if TYPE_CHECKING:
    from collections.abc import Iterator

    from prometheus_client import Metric

    from clusterkit.actors.middleware import Message
    from clusterkit.client.client import ClusterClient
    from clusterkit.metrics.series import Sample


class Metrics(Middleware):
    """Measures nodes, and is their collector for `prometheus-client`.

        metrics = Metrics()
        prometheus_client.REGISTRY.register(metrics)
        async with create_cluster("foo", middleware=[metrics]) as node:
            ...

    Give the same object to all nodes of a process; the label `node` tells them apart. A
    node that has ended keeps its counters until the next node starts. Do not give this
    object to clients. Put it first among the middleware, to count what other middleware
    refuses. Any thread may collect.

    The labels have these values:

    - `outcome` of a handler: `error`, `rejected` or `cancelled`.
    - `outcome` of a task: `done`, `cancelled`, `failed`, or `cut` if a move, stop or crash
      has interrupted it. A saga that begins to undo its steps also counts once as `cut`.
    - `outcome` of a step: `done`, `rejected`, `failed` or `timed_out`.
    - `state` of `tasks_stuck`: `stuck` or `held`.
    - `reason` of a refused message: `overload` if it could not have been answered in time.
    - `certificate`: `own`, or `ca` for the CA certificate in the chain that expires first.
    - `event`: the handler's name. It is `_unknown` for an event without a handler, and
      `_inspect` for requests such as `show` and `find`. `_result` is for `ref.result`, whose
      requests wait for up to 20 seconds.
    - `state` of a feed's subscription: `served`, or `waiting` after an error.
    - `type` of a feed's update: `event` or `snapshot`.
    - `side` of a feed's buffer: `host` or `watcher`.
    - `_other` stands for peers outside the ring, and for whatever exceeds the first 256
      handlers, 256 classes and 128 peers.

    All messages are counted, but above 200 a second only some are timed. The buckets and
    the sum of such a handler are estimates. They scatter widely if a few messages are much
    slower than the rest, and a failed message may be recorded as having taken no time. A
    handler's time ends when it returns, even if it answers with `later()`.

    No label holds the key of an entity or the name of a step. Some metrics count in their own way:

    - In `host_waits`, each host reports only its own waits, for up to three peers. Each host
      also has a series without `peer` and `cause`, which is always 0.
    - `reminders_held` may miss the reminders of a departed host's entities for up to 15 minutes.
    - If a queue of Django is behind, each host reports all its due tasks in `tasks_queued`.
    - `tasks_in_line` is counted about twice a minute, up to 100,000. It leaves out children,
      and needs the index `ck_task_line`.
    - `tasks_stuck` is updated late if many steps are failing.
    - `step_stuck_retries_total` also counts a try that leaves its step held.
    - An idle limit has no series, even if it is paused. Of very many limits, only the longest
      and the slowest queues are reported. Paused steps count as waiting, but not as stalled.

    A cluster over HTTP has only `members`, `node_info` and `node_ready`.

    Args:
        timeout: Seconds that `collect` waits for event loops that are blocked. It then
            returns their last values, with `clusterkit_snapshot_age_seconds` above 0.

    Raises:
        ConfigError: `prometheus-client` is not installed, or the timeout is invalid.
    """

    sampled: ClassVar[bool] = True

    def __init__(self, *, timeout: Duration = 1.0) -> None:
        require_prometheus()
        self._timeout = min(check_timeout(timeout), TIMEOUT_MAX)
        self._lock = Lock()
        self._readers: dict[str, MetricsReader] = {}  # replaced, never changed

    def __repr__(self) -> str:
        return f"<Metrics of {[*self._readers]}>"

    def attach(self, node: ClusterNode | ClusterClient) -> None:
        """Begin to measure a `node`.

        Raises:
            ConfigError: It is a client, or a running node of this object has its name.
        """
        if not isinstance(node, ClusterNode):
            raise ConfigError(
                "Metrics measures nodes, not clients; pass it to create_cluster only"
            )
        with self._lock:
            running = {n: r for n, r in self._own().items() if not r.has_ended}
            if node.name in running:
                raise ConfigError(
                    f"this Metrics measures a node {node.name} already; choose another "
                    "name, or another Metrics in a registry of its own"
                )
            self._readers = running | {node.name: MetricsReader(node)}

    def incoming(self, message: Message) -> Iterator[None] | None:
        """Time a handler; see `Middleware.incoming`."""
        reader = self._readers.get(message.node)  # none if its node has ended
        return None if reader is None else reader.meter.handlers.timed(message)

    def unseen(self, message: Message, n: int) -> None:
        """Count messages that were not timed; see `Middleware.unseen`."""
        if (reader := self._readers.get(message.node)) is not None:
            reader.meter.handlers.add_unseen(message, n)

    def describe(self) -> list[Metric]:
        """Return the metrics without values, so that a registry knows their names."""
        return _families({})

    def collect(self) -> list[Metric]:
        """Return the metrics of all nodes. Any thread may call this."""
        asked = [(name, r, r.request()) for name, r in self._own().items()]
        wait([request for _, _, request in asked], self._timeout)
        found = _families({name: r.samples(request) for name, r, request in asked})
        return [family for family in found if family.samples]

    def _own(self) -> dict[str, MetricsReader]:
        """Return the readers, without those that a fork has copied from the parent."""
        return {n: r for n, r in self._readers.items() if not r.thread.copied}


def require_prometheus() -> None:
    """Raise a `ConfigError` if the package for metrics is not installed."""
    if find_spec("prometheus_client") is None:
        raise not_installed("collecting metrics", "prometheus-client")


def reader_of(node: ClusterNode) -> MetricsReader:
    """Return the reader of a node's `Metrics`; install one if the node has none."""
    node._runtime.thread.require()
    chain = node._runtime.middleware
    for each in chain.installed:
        if isinstance(each, Metrics) and node.name in each._readers:
            return each._readers[node.name]
    metrics = Metrics()
    metrics.attach(node)
    chain.add(metrics)
    return metrics._readers[node.name]


def _families(nodes: dict[str, list[Sample]]) -> list[Metric]:
    from clusterkit.metrics.exposition import families  # noqa: PLC0415 - an extra

    return families(nodes)
