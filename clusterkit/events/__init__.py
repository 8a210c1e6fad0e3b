"""Events: what happens in a node, as frozen values to subscribe to.

    async with node.events(LinkUp, RingChanged) as events:
        async for event in events:
            ...

Each event is also logged, under its name in snake case unless its docstring names
another. Only `EventsLost` is not: it concerns one subscriber.
"""

from __future__ import annotations

from clusterkit.core.ring.cause import Cause
from clusterkit.events.actors import (
    ActorGaveUp,
    ActorRestarted,
    ActorWaits,
)
from clusterkit.events.base import (
    Event,
    EventsLost,
)
from clusterkit.events.discovery import AddressCheckFailed, Discovered
from clusterkit.events.entities import EntityLost, HostsChanged, PostSetAside
from clusterkit.events.links import (
    Busy,
    BusyReason,
    Dropped,
    DropReason,
    LinkDown,
    LinkGivenUp,
    LinkUp,
    Refused,
    Undelivered,
)
from clusterkit.events.members import (
    MemberBack,
    MemberDown,
    MemberLeft,
    MemberSuspect,
    MemberUp,
    StateDeleted,
    StateUpdated,
)
from clusterkit.events.ring import (
    Left,
    Removed,
    RingChanged,
    RingConflict,
    RingEntry,
)
from clusterkit.events.services import (
    Demotion,
    MasterDown,
    MasterUp,
    Promotion,
    ServiceChanged,
    ServiceDown,
    ServiceFailed,
    ServicesNotReady,
    ServicesReady,
    ServiceUp,
)

__all__ = [
    "ActorGaveUp",
    "ActorRestarted",
    "ActorWaits",
    "AddressCheckFailed",
    "Busy",
    "BusyReason",
    "Cause",
    "Demotion",
    "Discovered",
    "DropReason",
    "Dropped",
    "EntityLost",
    "Event",
    "EventsLost",
    "HostsChanged",
    "Left",
    "LinkDown",
    "LinkGivenUp",
    "LinkUp",
    "MasterDown",
    "MasterUp",
    "MemberBack",
    "MemberDown",
    "MemberLeft",
    "MemberSuspect",
    "MemberUp",
    "PostSetAside",
    "Promotion",
    "Refused",
    "Removed",
    "RingChanged",
    "RingConflict",
    "RingEntry",
    "ServiceChanged",
    "ServiceDown",
    "ServiceFailed",
    "ServiceUp",
    "ServicesNotReady",
    "ServicesReady",
    "StateDeleted",
    "StateUpdated",
    "Undelivered",
]
