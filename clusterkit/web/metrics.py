"""`GET /metrics`: the metrics of a node, for Prometheus."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import ClusterError, ConfigError
from clusterkit.metrics.collector import reader_of, require_prometheus
from clusterkit.metrics.node_meter import member_samples
from clusterkit.node.node import ClusterNode

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from starlette.requests import Request
    from starlette.responses import Response

    from clusterkit.metrics.series import Sample
    from clusterkit.web.health import Hosted

_FORMAT: Final = "text/plain; version=0.0.4"
_HEADERS: Final = {"cache-control": "no-store"}


def metrics_page(node: Hosted) -> Callable[[Request], Awaitable[Response]]:
    """Begin to measure a node, if that is possible; return the handler of the route."""
    from starlette.responses import Response  # noqa: PLC0415 - an extra

    # Without the package, or in another thread, each request tries again and reports it.
    with suppress(ClusterError):
        if isinstance(node, ClusterNode):
            reader_of(node)
    turn, thread = trio.Lock(), trio.CapacityLimiter(1)

    async def page(_: Request) -> Response:
        try:
            require_prometheus()
        except ConfigError as error:
            return Response(f"{error}\n", 501, _HEADERS, "text/plain")
        async with turn:  # many scrapes at once must not hold many snapshots
            text = await trio.to_thread.run_sync(
                _text, node.name, _samples(node), limiter=thread
            )
        return Response(text, 200, _HEADERS, _FORMAT)

    return page


def _samples(node: Hosted) -> list[Sample]:
    if not isinstance(node, ClusterNode):
        return [*member_samples(node)]
    reader = reader_of(node)
    return reader.samples(reader.request())


def _text(name: str, samples: list[Sample]) -> bytes:
    from clusterkit.metrics.exposition import Exposition  # noqa: PLC0415 - an extra

    return Exposition(name, samples).text()
