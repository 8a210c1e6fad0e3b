"""The actors of a node by class: their number, mailboxes and restarts."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from clusterkit.cluster.event_bus import Events
from clusterkit.events import ActorGaveUp, ActorRestarted, Event
from clusterkit.metrics.series import OTHER
from clusterkit.runtime.process.waiting_messages import mailbox_length

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.cluster.event_bus import EventBus
    from clusterkit.metrics.series import Sample
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.runtime import Runtime

MAX_CLASSES: Final = 256
"""The most classes that get series of their own."""


class ActorMeter(Events[Event]):
    """Counts restarts as they are published, since an actor's own count ends with it."""

    def __init__(self, runtime: Runtime, event_bus: EventBus) -> None:
        super().__init__(event_bus, (), 0)
        self._registry = runtime.registry
        self._classes: dict[str, Counter[type[Event]]] = {}
        # `web.app` makes the meter of a node that runs already.
        for process in self._registry:
            if restarts := process.statistics().restarts:
                self._classes[self._label(process)][ActorRestarted] += restarts
        for actor in runtime.crashes.given_up.values():
            counts = self._classes[self._bounded(actor.type)]
            counts.update({ActorRestarted: actor.restarts, ActorGaveUp: 1})
        event_bus.subscribe(self)

    @property
    def labels(self) -> list[str]:
        """The classes that have series, as of the last `samples`."""
        return [*self._classes]

    def put(self, event: Event) -> None:
        """Count an event at once, while its actor still has its name."""
        if isinstance(event, (ActorRestarted, ActorGaveUp)):
            label = self._label(self._registry.get(event.name))
            self._classes[label][type(event)] += 1

    def samples(self) -> Iterator[Sample]:
        """Yield the present values."""
        groups: dict[str, list[Process]] = {}
        for process in self._registry:
            if process.name[0] != "_":
                groups.setdefault(self._label(process), []).append(process)
        for name, counts in self._classes.items():
            group = groups.get(name, [])
            busy = [process.mailbox for process in group if process.mailbox.queue]
            fullest = max((len(m.queue) / max(m.mark, 1) for m in busy), default=0)
            yield "actors", (name,), len(group)
            yield "mailbox_messages", (name,), sum(map(mailbox_length, group))
            yield "mailbox_fullest_ratio", (name,), fullest
            yield "actor_restarts_total", (name,), counts[ActorRestarted]
            yield "actors_given_up_total", (name,), counts[ActorGaveUp]

    def _label(self, process: Process | None) -> str:
        return self._bounded(
            OTHER if process is None else type(process.server).__name__
        )

    def _bounded(self, name: str) -> str:
        if name not in self._classes:
            name = name if len(self._classes) < MAX_CLASSES else OTHER
            self._classes.setdefault(name, Counter())
        return name
