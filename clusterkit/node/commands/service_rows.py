"""The rows of the commands `services`, `channels` and `masters`."""

# ruff: noqa: SLF001 - programs get no methods for these listings

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.errors import EncodeError
from clusterkit.node.commands.json_values import json_value
from clusterkit.runtime.redaction import redact

if TYPE_CHECKING:
    from clusterkit.node.node import ClusterNode


def service_rows(node: ClusterNode) -> list[dict[str, Any]]:
    """Return a row for each provider, and for each needed service that has none."""
    services = node.services
    rows = [
        {"name": name, "node": each.node, "info": _shown(node, each.info)}
        for name in services.names()
        for each in services.all(name)
    ]
    rows += ({"name": name, "node": None, "info": None} for name in services.missing)
    return sorted(rows, key=lambda row: row["name"])


def _shown(node: ClusterNode, info: object) -> Any:
    try:
        value = json_value(info)
    except EncodeError as error:
        value = {"error": str(error)}
    return redact(node._runtime, value)


def channel_rows(node: ClusterNode) -> list[dict[str, Any]]:
    """Return a row for each pattern that a live member has joined."""
    rows: dict[str, dict[str, Any]] = {}

    def row_of(pattern: str) -> dict[str, Any]:
        empty = {"pattern": pattern, "nodes": [], "waiting": 0, "dropped": 0}
        return rows.setdefault(pattern, empty)

    for member, patterns in sorted(node.channels._members.patterns.items()):
        for pattern in patterns:
            row_of(pattern)["nodes"].append(member)
    for subscription in node.channels._receivers.all():
        row = row_of(subscription.pattern)
        row["waiting"] += subscription.waiting
        row["dropped"] += subscription.dropped
    return [rows[pattern] for pattern in sorted(rows)]


def master_rows(node: ClusterNode) -> list[dict[str, Any]]:
    """Return a row for each candidate, the masters first."""
    masters = {epoch.name for epoch in node.masters.all()}
    rows = [
        {
            "node": name,
            "master": name in masters,
            "epoch": candidate.counter or None,
            "weight": candidate.weight,
            "eligible": candidate.eligible,
            "required": candidate.required,
        }
        for name, candidate in sorted(node.masters._candidates.items())
    ]
    return sorted(rows, key=lambda row: not row["master"])
