"""The work that a node's actors and entities have at one moment."""

from __future__ import annotations

from collections import defaultdict
from heapq import nsmallest
from itertools import chain, islice, zip_longest
from typing import TYPE_CHECKING, Final

from clusterkit.node.overview.snapshot import EntityRow
from clusterkit.runtime.process.crash_history import group_of
from clusterkit.runtime.process.handler_ages import begins_or_ends, handler_ages
from clusterkit.runtime.process.waiting_messages import mailbox_length

if TYPE_CHECKING:
    from clusterkit.runtime.registry import Registry

PER_KIND: Final = 10
"""Entities of one kind that a report names."""


class Workload:
    """The running handlers, and the entities that have work.

    Attributes:
        ages: The ages of the running handlers, by the actor's name or by `kind/*`.
    """

    def __init__(self, registry: Registry) -> None:
        self.ages: dict[str, list[float]] = {}
        self._entities: dict[str, list[EntityRow]] = defaultdict(list)
        for name, p in registry.table.items():
            has_messages = p.current or p.mailbox.load or p.mailbox.queue
            if (has_messages or begins_or_ends(p)) and name == p.name:
                ages, group, queued = handler_ages(p), group_of(name), mailbox_length(p)
                if ages:
                    self.ages.setdefault(group, []).extend(ages)
                has_key = bool(name.partition("/")[2])  # unlike the queue of a pool
                if has_key and (ages or queued):
                    age = max(ages, default=None)
                    row = EntityRow(name=name, mailbox=queued, handler_age=age)
                    self._entities[group].append(row)

    def busiest_entities(self, most: int) -> tuple[EntityRow, ...]:
        """Return up to `most` entities: the busiest of each kind, then the second, and so on."""
        kinds = self._entities.values()
        turns = zip_longest(*(nsmallest(PER_KIND, k, EntityRow.rank) for k in kinds))
        return tuple(islice(filter(None, chain.from_iterable(turns)), most))
