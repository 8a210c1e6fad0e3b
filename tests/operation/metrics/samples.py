"""Reads values from a collector."""

from __future__ import annotations

HANDLED = "handler_duration_seconds_count"


def samples(collector):
    return [sample for family in collector.collect() for sample in family.samples]


def total(collector, name, **given):
    """Return the sum of the series with these labels; None if there is none."""
    found = [
        sample.value
        for sample in samples(collector)
        if sample.name == f"clusterkit_{name}"
        and given.items() <= sample.labels.items()
    ]
    return sum(found) if found else None


def labels(collector, name):
    """Return all values of a label."""
    return {s.labels[name] for s in samples(collector) if name in s.labels}
