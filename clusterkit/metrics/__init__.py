"""Metrics of nodes for Prometheus. They need the package `prometheus-client`.

`web.app(node)` serves them at `/metrics`. `Metrics` adds them to a program's own registry.

`series.py` declares each metric's name, labels and help. `node_meter.py` reads the
values, also those of entities, tasks and the store. `actor_meter.py`, `handler_meter.py`
and `link_meter.py` read theirs, and bound their labels. `collector.py` is `Metrics`,
`reader.py` crosses threads, and `exposition.py` writes the text.
The buckets of durations are in `core/histogram.py`.
"""

from __future__ import annotations

from clusterkit.metrics.collector import Metrics as Metrics
