"""Reads the waits of hosts from the metrics and from the dashboard."""

from tests.fronts.web.dashboard.pages import Page
from tests.operation.metrics.samples import samples


def gauge(metrics):
    return [
        (s.labels["node"], s.labels["peer"], s.labels["cause"])
        for s in samples(metrics)
        if s.name == "clusterkit_host_waits" and s.value
    ]


async def notice(node, **choices):
    return (await Page(node).cards(**{"entities": ""} | choices)).get("waits", "")
