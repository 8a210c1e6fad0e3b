"""Traces across nodes, with OpenTelemetry. They need the package `opentelemetry-api`.

The program brings an SDK and an exporter, and passes `middleware=[Tracing()]`.

`spans.py` has the names and attributes of all spans, also those of steps.
`propagation.py` carries the context in a message, and `log_records.py` adds its ids to
the log.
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
