"""Traces across nodes, with OpenTelemetry. They need the package `opentelemetry-api`.

The program brings an SDK and an exporter, and passes `middleware=[Tracing()]`.
"""

from __future__ import annotations

from clusterkit.errors import not_installed as _not_installed

try:
    from clusterkit.tracing.spans import Tracing as Tracing
except ModuleNotFoundError as error:
    if not str(error.name).startswith("opentelemetry"):
        raise
    raise ModuleNotFoundError(
        str(_not_installed("tracing", "opentelemetry-api")), name=error.name
    ) from None
