"""The judge of `hosts-settle`: what must hold among the hosts once the faults are over."""

from __future__ import annotations

import json
from itertools import permutations

import trio

from tests.operation.metrics.samples import samples

WITHIN = 30.0
"""The seconds of the promise."""

STEADY = 10
"""For this many seconds more it must go on holding, since an alert needs a steady metric."""


def seen_by(node):
    return {member.id for member in node.members.all() if member.state == "alive"}


def working(store):
    """Return the kinds on which each host works, by the rows in the store."""
    query = "select value from ck_state where kind = '_host' and key > ''"
    rows = [json.loads(value) for (value,) in store.execute(query)]
    return {row["address"].partition("@")[0]: row["works"] for row in rows}


def hosts_apart(nodes, kinds, group_of):
    """Return a complaint if two hosts of one group share a kind, and one misses the other."""
    seen = {name: seen_by(node) for name, node in nodes.items()}
    return "; ".join(
        f"{one} does not see {other}"
        for one, other in permutations(sorted(nodes), 2)
        if group_of(one) == group_of(other)
        and kinds[one] & kinds[other]
        and other not in seen[one]
    )


def wrong_workers(nodes, kinds, group_of, store, metrics):
    """Return a complaint unless each kind is worked on, and just the rival groups alert."""
    works, rivals = working(store), set()
    for kind in sorted(set().union(*(kinds[name] for name in nodes))):
        groups = {group_of(name) for name in nodes if kind in works.get(name, ())}
        if not groups:
            return f"no host works on {kind}"
        if len(groups) > 1:
            rivals |= groups
    alerting = _alerting(metrics)
    if rivals != {*map(group_of, alerting)}:
        return f"the hosts work on {works}, and {sorted(alerting)} report both_work"
    return ""


def _alerting(metrics):
    return {
        sample.labels["node"]
        for sample in samples(metrics)
        if sample.name == "clusterkit_host_waits"
        and sample.value
        and sample.labels["cause"] == "both_work"
    }


async def complaint_after_faults(complaint):
    """Wait for the time of the promise; return the first complaint after it, if there is one."""
    await trio.sleep(WITHIN)
    for _ in range(STEADY):
        if text := complaint():
            return text
        await trio.sleep(1)
    return ""
