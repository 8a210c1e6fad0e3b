"""Metrics of nodes for Prometheus. They need the package `prometheus-client`.

`web.app(node)` serves them at `/metrics`. `Metrics` adds them to a program's own registry.
"""

from __future__ import annotations

from clusterkit.metrics.collector import Metrics as Metrics
