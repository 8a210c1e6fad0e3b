"""Traces across nodes, with OpenTelemetry. They need the package `opentelemetry-api`.

The program brings an SDK and an exporter, and passes `middleware=[Tracing()]`.

`spans.py` has the names, attributes and error texts of all spans, also those of steps.
`propagation.py` carries the context in a message, cuts one that is too long, and handles
`OTEL_PROPAGATORS`. `log_records.py` adds the ids of the span to log records.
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
