"""The latest events of a node. They are put into words only when they are read."""

from __future__ import annotations

import re
from collections import Counter, defaultdict, deque
from dataclasses import fields
from itertools import chain
from typing import TYPE_CHECKING, Final, TypeVar

from clusterkit import events
from clusterkit.names import Address, NodeInfo
from clusterkit.node.overview.snapshot import EventRow
from clusterkit.runtime.faults import text_of
from clusterkit.runtime.redaction import error_class

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

MAX_EVENTS: Final = 30
"""Events in a report."""

MAX_TEXT: Final = 200

_FREQUENT: Final = (events.StateUpdated, events.StateDeleted)
"""Events that are not kept, because they only carry the data of applications."""

QUOTES_ERROR: Final[dict[type, str]] = {
    events.ActorRestarted: "error",
    events.ActorWaits: "error",
    events.ActorGaveUp: "error",
    events.EntityLost: "reason",
    events.PostSetAside: "error",
    events.ServiceFailed: "error",
}
"""Fields that end with the text of an error, which may be secret."""

_Entry = tuple[int, float, type, events.Event | str]
T = TypeVar("T")


class EventLog:
    """Keeps the last `MAX_EVENTS` events of each type, with the times that `now` returns."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._count = 0
        self._kept: dict[type, deque[_Entry]] = defaultdict(
            lambda: deque(maxlen=MAX_EVENTS)
        )

    def __repr__(self) -> str:
        return f"<EventLog of {self._count}>"

    def add(self, event: events.Event) -> None:
        """Keep an event."""
        if isinstance(event, _FREQUENT):
            return
        kept: events.Event | str = event
        if isinstance(event, events.RingChanged):  # its two rings may take megabytes
            kept = f"cause={event.cause} members={len(event.new.weights())}"
        self._count += 1
        self._kept[type(event)].append((self._count, self._now(), type(event), kept))

    def rows(self) -> tuple[EventRow, ...]:
        """Return up to `MAX_EVENTS` events, oldest first."""
        entries = sorted(chain(*self._kept.values()))
        now = self._now()
        return tuple(
            EventRow(
                number=number,
                age=now - time,
                name=re.sub(r"(?<!^)(?=[A-Z])", "_", cls.__name__).lower(),
                text=kept if isinstance(kept, str) else _text(kept),
            )
            for number, time, cls, kept in _in_turns(
                entries, MAX_EVENTS, lambda entry: entry[2]
            )
        )


def latest_events(rows: Sequence[EventRow], most: int) -> tuple[EventRow, ...]:
    """Return up to `most` of the rows, so that no type of event pushes out another."""
    return _in_turns(rows, most, lambda row: row.name)


def _in_turns(
    items: Sequence[T], most: int, kind: Callable[[T], object]
) -> tuple[T, ...]:
    """Take the last item of each kind, then the one before it, and so on; keep the order."""
    later: Counter[object] = Counter()
    turns = {}
    for index in reversed(range(len(items))):
        later[kind(items[index])] += 1
        turns[index] = later[kind(items[index])]
    taken = sorted(turns, key=turns.__getitem__)[:most]
    return tuple(items[index] for index in sorted(taken))


def _text(event: events.Event) -> str:
    words = []
    for field in fields(event):
        value = getattr(event, field.name)
        if field.name == QUOTES_ERROR.get(type(event)):
            value = error_class(value)
        if word := _word(value):
            words.append(f"{field.name}={word}")
    return text_of(" ".join(words), MAX_TEXT)


def _word(value: object) -> str:
    """Return names and numbers as text, and "" for the data of an application."""
    if isinstance(value, float):
        return f"{value:.3g}"
    if isinstance(value, (str, int, Address, NodeInfo)):
        return text_of(value, MAX_TEXT)
    if isinstance(value, tuple):
        return ",".join(filter(None, map(_word, value[:MAX_TEXT])))
    return _word(getattr(value, "name", ""))
