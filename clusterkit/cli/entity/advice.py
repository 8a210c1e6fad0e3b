"""`Difference`: a change between two releases, and how to deploy it.

During a rolling deploy, each release reads what the other has sent or stored. So a reader must
know a handler, parameter, field or value before any sender uses it, and must keep it until no
sender does. If web processes send and hosts read, or the reverse, it is enough to deploy one
side first. Between hosts, and through the store, both releases are readers, so the change
needs a further deploy.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from enum import Enum
from typing import Final, NamedTuple, TypeAlias

USE_LATER: Final = "use it only from the next deploy on"
UNUSED: Final = "the running release must not use it"
MIGRATED: Final = "it is migrated"
NEW_VERSION: Final = "raise the version, and migrate it"
TWICE: Final = "no order is safe, and it takes two deploys or more"
AS_ROLLBACK: Final = (
    "is stored in items of lists, and its removal looks like a rollback, so a call that "
    "replaces such an item will raise NewerState; if the field is gone for good, raise the "
    "version, and drop it in migrate"
)


class DeployOrder(Enum):
    """Which processes must get the new release first. The values appear in the JSON output.

    The reader of an addition goes first, so the first three members also name who reads a value.
    """

    HOSTS = "hosts"
    CALLERS = "web processes"
    EITHER = "either"
    UNKNOWN = "unknown"
    """The check cannot judge the change."""
    UNSAFE = ""
    """No order is safe."""


HOSTS, CALLERS, EITHER = DeployOrder.HOSTS, DeployOrder.CALLERS, DeployOrder.EITHER
UNKNOWN, UNSAFE = DeployOrder.UNKNOWN, DeployOrder.UNSAFE


class Difference(NamedTuple):
    """A change that may keep one release from understanding the other.

    Attributes:
        place: The handler, task, state or log, and the path to the value in it.
        text: What has changed.
        first: Which processes must get the new release first.
        advice: What else to do. If `first` names a side, the advice applies only where both
            releases read the value.
    """

    place: str
    text: str
    first: DeployOrder = UNSAFE
    advice: str = ""

    @property
    def is_unsafe(self) -> bool:
        """Whether no order is safe."""
        return self.first is UNSAFE

    def softened(self, reason: str) -> Difference:
        """Turn an unsafe change into one that cannot be judged, since it depends on the code."""
        unknown = Difference(self.place, f"{self.text}, {reason}", UNKNOWN)
        return unknown if self.is_unsafe else self

    def as_data(self) -> dict[str, str]:
        """Return its members for JSON."""
        data = {"place": self.place, "text": self.text, "first": self.first.value}
        return data | {"advice": self.advice} if self.advice else data

    def __str__(self) -> str:
        advice = self.advice
        if self.first in (HOSTS, CALLERS):
            stored = "" if advice == TWICE else ", or it is stored"
            advice = (
                f"deploy the {self.first.value} first; if each web process is a host, or hosts "
                f"send it to each other{stored}: {advice}"
            )
        elif self.first is UNKNOWN:
            advice = "the check cannot judge that"
        elif self.is_unsafe:
            advice = f"no order is safe: {advice}" if advice else "no order is safe"
        return f"{self.place} {self.text}; {advice}"


Differences: TypeAlias = Iterator[Difference]


def of_names(
    place: str, old: Collection[str], new: Collection[str], reader: DeployOrder
) -> Differences:
    """Compare what a sender may use. To replace one name by another takes two deploys."""
    gone = ", ".join(name for name in old if name not in new)
    added = ", ".join(name for name in new if name not in old)
    if gone and added:
        yield Difference(place, f"has {added} in place of {gone}")
    elif added:
        yield Difference(place, f"gains {added}", reader, USE_LATER)
    elif gone:
        yield Difference(place, f"loses {gone}", sender_to(reader), UNUSED)


def sender_to(reader: DeployOrder) -> DeployOrder:
    """Return the side that sends what `reader` receives."""
    return {HOSTS: CALLERS, CALLERS: HOSTS}.get(reader, reader)
