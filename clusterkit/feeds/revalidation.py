"""Finds watched keys whose row another node has changed, as happens in a partition.

A host compares only the entities that run, and a watched key may be idle. The times of the comparisons are those of `entities.revalidation`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.entities.revalidation import BATCH, are_current

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.entities.host import EntityHost
    from clusterkit.entities.kind import Kind
    from clusterkit.feeds.source import Source


async def renew_stale(
    sources: Mapping[str, Source], host: EntityHost, kind: Kind
) -> None:
    """Give the watchers of a kind's stale keys a new snapshot."""
    prefix = f"{kind.name}/"
    watched = [source for name, source in sources.items() if name.startswith(prefix)]
    for start in range(0, len(watched), BATCH):
        batch = watched[start : start + BATCH]
        shown = {s: v for s in batch if (v := _shown(s, kind)) is not None}
        versions = {s.name.removeprefix(prefix): v for s, v in shown.items()}
        current = await are_current(host, kind, versions)
        for (source, version), is_current in zip(shown.items(), current, strict=True):
            if is_current or _shown(source, kind) != version:
                continue
            if source.process is None:
                source.start_over()
            else:
                kind.activations[source.name].close("stale")


def _shown(source: Source, kind: Kind) -> int | None:
    """Return the version that the watchers show; None if it is not theirs to compare."""
    if source.process is not None and kind.is_durable:
        return None
    activation = kind.activations.get(source.name)
    if source.row is None or (activation is not None and activation.last_save):
        return None
    return source.row.version
