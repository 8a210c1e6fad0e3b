"""Turns samples into the objects and the text of `prometheus-client`.

Importing that package takes long, so this module is imported when it is needed.
"""

from __future__ import annotations

from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final

from prometheus_client import PROCESS_COLLECTOR, core, generate_latest
from prometheus_client.registry import Collector

from clusterkit.core.latencies import BOUNDS, Histogram
from clusterkit.metrics.series import COUNTERS, GAUGES, HISTOGRAMS

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.metrics.series import Sample

_BOUNDS: Final = (*map(str, BOUNDS), "+Inf")
_TYPES: Final[Any] = (
    (core.GaugeMetricFamily, GAUGES),
    (core.CounterMetricFamily, COUNTERS),
    (core.HistogramMetricFamily, HISTOGRAMS),
)


def families(nodes: Mapping[str, list[Sample]]) -> list[core.Metric]:
    """Return each metric once, with the samples of all nodes."""
    found = {
        name: family(f"clusterkit_{name}", text, labels=["node", *labels.split()])
        for family, table in _TYPES
        for name, (labels, text) in table.items()
    }
    for node, samples in nodes.items():
        for name, labels, value in samples:
            if isinstance(value, Histogram):
                buckets = [*zip(_BOUNDS, accumulate(value.counts), strict=True)]
                found[name].add_metric([node, *labels], buckets, value.seconds)
            else:
                found[name].add_metric([node, *labels], float(value))
    return [*found.values()]


class Exposition(Collector):
    """The samples of one node, and the CPU time and memory of its process."""

    def __init__(self, node: str, samples: list[Sample]) -> None:
        self._nodes = {node: samples}

    def collect(self) -> list[core.Metric]:
        """Return the metrics that have samples."""
        found = [*families(self._nodes), *PROCESS_COLLECTOR.collect()]
        return [family for family in found if family.samples]

    def text(self) -> bytes:
        """Return them in the text format 0.0.4."""
        return generate_latest(self)
