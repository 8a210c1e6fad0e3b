"""Ends the durable entities whose row another node has changed.

A turn would find that out only with its commit, and a task only with its next turn. The
times of the comparisons are those of `entities.revalidation`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.entities.durable.activation import DurableActivation
from clusterkit.entities.revalidation import BATCH, are_current

if TYPE_CHECKING:
    from clusterkit.entities.host import EntityHost
    from clusterkit.entities.kind import Kind


async def end_stale(host: EntityHost, kind: Kind) -> None:
    """Compare the revisions of the running entities of a kind with those in the store."""
    active = list(kind.activations.values())
    for start in range(0, len(active), BATCH):
        # A gate that holds turns is about to compare its revision anyway.
        gates = {
            a.gate: a.gate.version
            for a in active[start : start + BATCH]
            if isinstance(a, DurableActivation) and a.is_loaded and not a.gate.is_busy
        }
        versions = {gate.activation.key: version for gate, version in gates.items()}
        current = await are_current(host, kind, versions)
        for (gate, version), is_current in zip(gates.items(), current, strict=True):
            is_same = gate.activation.is_loaded and gate.activation.gate is gate
            if (
                not is_current
                and is_same
                and gate.version == version
                and not gate.is_busy
            ):
                gate.fail_as_stale()
