"""Metrics of nodes for Prometheus. They need the package `prometheus-client`.

`web.app(node)` serves them at `/metrics`. `Metrics` adds them to a program's own registry.

`series.py` declares each metric's name, labels and help. `node_meter.py` reads the
values, also those of entities, feeds and the store, and bounds the series of tasks.
`actor_meter.py` reads and bounds those of classes, `handler_meter.py` those of handlers,
and `link_meter.py` those of peers. `collector.py` is `Metrics`, with its timeout.
`reader.py` serves the last snapshot of a blocked or ended node. `exposition.py` adds the
prefix and the metrics of the process, and writes the text.

The buckets are in `core/histogram.py`. `runtime/middleware/sampler.py` picks the messages
that are timed, and `store/limits/usage.py` the limits that get series.
`runtime/middleware/outcome.py` has the values of a handler's `event` and `outcome`.
"""

from __future__ import annotations

from clusterkit.metrics.collector import Metrics as Metrics
