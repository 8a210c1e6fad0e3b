"""The suffixes of `pairs.py`: middleware to turn on, and shortcuts to turn off."""

from __future__ import annotations

import os
import threading


def metrics():
    """Metrics, collected every second."""
    from clusterkit.metrics import Metrics

    def scrape():
        while not threading.Event().wait(1.0):
            made.collect()

    made = Metrics()
    threading.Thread(target=scrape, daemon=True).start()
    return made


def tracing(share=1.0):
    """Traces that the SDK records, and does not export."""
    from opentelemetry.sdk.trace import TracerProvider, sampling

    from clusterkit.tracing import Tracing

    return Tracing(TracerProvider(sampling.ParentBasedTraceIdRatio(share)))


OBSERVERS = {"metrics": metrics, "tracing": tracing, "unsampled": lambda: tracing(0.0)}


def split(variant):
    """Return the commit or folder of a variant, and the environment for its suffixes."""
    source, _, name = variant.rpartition("+")
    if source and name in OBSERVERS:
        variable, value = "BENCH_WITH", name
    elif source and name.startswith("no_"):
        variable, value = "_CLUSTERKIT_SHORTCUTS_OFF", name.removeprefix("no_")
    else:
        return variant, {}
    source, environment = split(source)
    return source, environment | {variable: f"{environment.get(variable, '')} {value}"}


def options():
    """Return the options of a node for the names in `BENCH_WITH`."""
    names = os.environ.get("BENCH_WITH", "").split()
    return {"middleware": [OBSERVERS[name]() for name in names]} if names else {}
