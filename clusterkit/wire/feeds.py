"""The items of the stream `follow`, by which a process watches the feeds of one node.

Each message of the stream is a list of items. An item is a list: its tag, and then the
fields of its class. A reader ignores further fields, and items that it does not know.

Each start of an actor begins a new *epoch*, in which the events of a feed have consecutive
numbers. A host leaves no gap: if it no longer has the next event, it sends a snapshot.
Values are bytes, as `stream_values.encode_value` returns them.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple, TypeAlias

FOLLOW: Final = "follow"
"""The name of the stream. The actor `names.FEEDS` serves it."""


class Watch(NamedTuple):
    """Asks for a feed. The answer is a `FeedSnapshot`, a `Past`, `MovedTo` or `Failed`.

    A watcher may repeat it with the same id, to get another `FeedSnapshot` or `Past`. Requests
    with one id that wait at the same time may share an answer.

    Attributes:
        id: Chosen by the watching process, for this stream.
        name: The actor; `kind/key` for an entity.
        feed: The name of the feed.
        epoch: The epoch of the watcher's last event; "" asks for a snapshot.
        number: The number of that event.
        metadata: What outgoing middleware has added; None without any.
    """

    id: int
    name: str
    feed: str
    epoch: str = ""
    number: int = 0
    metadata: dict[str, str] | None = None


class Unwatch(NamedTuple):
    """Ends a watch, and removes its names from the feed's list of watchers."""

    id: int


class Who(NamedTuple):
    """Adds and removes the names that a watch has in the feed's list of watchers."""

    id: int
    came: list[str]
    went: list[str]


class FeedSnapshot(NamedTuple):
    """The state after the event `number`. It may also come without a request."""

    id: int
    epoch: str
    number: int
    data: bytes


class FeedEvents(NamedTuple):
    """The next events; `first` is the number of the first."""

    id: int
    epoch: str
    first: int
    data: list[bytes]


class Past(NamedTuple):
    """The events that a watcher has missed since the position in its `Watch`; perhaps none."""

    id: int
    epoch: str
    first: int
    data: list[bytes]


class MovedTo(NamedTuple):
    """Ends a watch, because the entity belongs to `node`. That is "" if it is unknown."""

    id: int
    node: str


class Failed(NamedTuple):
    """Ends a watch with an error, which has the fields of a Fault."""

    id: int
    code: str
    details: list[Any]
    attributes: dict[str, Any] | None = None


ToHost: TypeAlias = Watch | Unwatch | Who
ToWatcher: TypeAlias = FeedSnapshot | FeedEvents | Past | MovedTo | Failed

_TAGS: Final[dict[type, str]] = {
    Watch: "watch",
    Unwatch: "unwatch",
    Who: "who",
    FeedSnapshot: "snapshot",
    FeedEvents: "events",
    Past: "past",
    MovedTo: "moved",
    Failed: "failed",
}


def as_list(item: ToHost | ToWatcher) -> list[Any]:
    """Return an item as it is sent."""
    return [_TAGS[type(item)], *item]


def read_to_host(item: Any) -> ToHost | None:
    """Return an item that a host has received; None if it is unknown or not valid."""
    match item:
        case ["watch", int(id_), str(name), str(feed), str(epoch), int(number), *more]:
            given = _map_in(more) or {}
            metadata = {k: v for k, v in given.items() if _are(str, (k, v))}
            return Watch(id_, name, feed, epoch, number, metadata or None)
        case ["unwatch", int(id_), *_]:
            return Unwatch(id_)
        case ["who", int(id_), list(came), list(went), *_] if _are(str, came + went):
            return Who(id_, came, went)
    return None


def read_to_watcher(item: Any) -> ToWatcher | None:
    """Return an item that a watcher has received; None if it is unknown or not valid."""
    match item:
        case ["events" | "past" as tag, int(id_), str(epoch), int(n), list(data), *_]:
            if _are(bytes, data):
                return (FeedEvents if tag == "events" else Past)(id_, epoch, n, data)
        case ["snapshot", int(id_), str(epoch), int(number), bytes(value), *_]:
            return FeedSnapshot(id_, epoch, number, value)
        case ["moved", int(id_), str(node), *_]:
            return MovedTo(id_, node)
        case ["failed", int(id_), str(code), list(details), *more]:
            return Failed(id_, code, details, _map_in(more))
    return None


def _map_in(fields: list[Any]) -> dict[Any, Any] | None:
    return fields[0] if fields and type(fields[0]) is dict else None


def _are(cls: type, values: Any) -> bool:
    return {cls}.issuperset(map(type, values))
