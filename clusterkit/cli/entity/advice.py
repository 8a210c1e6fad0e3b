"""`Difference`: a change between two releases, and how to deploy it.

In a rolling deploy each release reads what the other has sent or stored. One rule holds for
handlers, parameters, fields and values: the reader learns a name first, and forgets it last.
Between web processes and hosts, an order of the deploy achieves that. Between hosts, and
through the store, both releases are readers, so it takes a deploy more.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

HOSTS: Final = "hosts"
CALLERS: Final = "web processes"
EITHER: Final = "either"
UNKNOWN: Final = "unknown"
UNSAFE: Final = ""

USE_LATER: Final = "use it only from the next deploy on"
UNUSED: Final = "the running release must not use it"
MIGRATED: Final = "it is migrated"
NEW_VERSION: Final = "raise the version, and migrate it"
TWICE: Final = "no order is safe, and it takes two deploys or more"


class Difference(NamedTuple):
    """What one release may not understand of the other.

    Attributes:
        place: The handler, task, state or log, and the way to the value in it.
        text: What has changed.
        first: Which processes have to get the new release first: `HOSTS`, `CALLERS` or
            `EITHER`; `UNSAFE` if no order is safe; `UNKNOWN` if the check cannot judge it.
        advice: What else to do. Beside an order, it holds where both releases read the value.
    """

    place: str
    text: str
    first: str = UNSAFE
    advice: str = ""

    def as_data(self) -> dict[str, str]:
        """Return its members for JSON."""
        return {
            key: one for key, one in self._asdict().items() if one or key == "first"
        }

    def __str__(self) -> str:
        advice = self.advice
        if self.first in (HOSTS, CALLERS):
            stored = "" if advice == TWICE else ", or it is stored"
            advice = (
                f"deploy the {self.first} first; if each web process is a host, or hosts "
                f"send it to each other{stored}: {advice}"
            )
        elif self.first == UNKNOWN:
            advice = "the check cannot judge that"
        elif self.first == UNSAFE:
            advice = f"no order is safe: {advice}" if advice else "no order is safe"
        return f"{self.place} {self.text}; {advice}"


def of_names(
    place: str, old: Collection[str], new: Collection[str], reader: str
) -> Iterator[Difference]:
    """Compare what a sender may use. To replace one name by another takes two deploys."""
    gone = ", ".join(name for name in old if name not in new)
    added = ", ".join(name for name in new if name not in old)
    if gone and added:
        yield Difference(place, f"has {added} in place of {gone}")
    elif added:
        yield Difference(place, f"gains {added}", reader, USE_LATER)
    elif gone:
        yield Difference(place, f"loses {gone}", sender_to(reader), UNUSED)


def sender_to(reader: str) -> str:
    """Return the other side."""
    return {HOSTS: CALLERS, CALLERS: HOSTS}.get(reader, reader)
