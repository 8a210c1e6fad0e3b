"""`Reminder`, which an entity gets at a time that it has set.

`cluster.entities.reminders` stores and delivers reminders.
"""

from __future__ import annotations

from datetime import datetime, timedelta  # noqa: TC003 - for `get_type_hints`
from typing import Final

from clusterkit.frozen import frozen
from clusterkit.wire.class_codecs import Conversion
from clusterkit.wire.registration import register_conversion

REMIND: Final = "_remind"
"""The call that lets an entity handle a reminder, if that is due. It has the name. The
answer is True; that of a release without cron reminders is None."""


@frozen
class Reminder:
    """A reminder of an entity; see `Entity.remind`.

    Attributes:
        name: The name that it was set with.
        due: The earliest of its times that is not handled yet, in UTC. It stays the same
            if the delivery is repeated.
        missed: How many further times have passed since `due`. They are not delivered
            one by one.
        every: Its period; None if it has none.
        cron: Its cron line or time of day, in place of a period; None if it has none.
        zone: The time zone of `cron`: a name, or an offset such as "+02:00".
    """

    name: str
    due: datetime
    missed: int = 0
    every: timedelta | None = None
    cron: str | None = None
    zone: str | None = None


# So that a handler can return its reminders. Applications keep the plain name.
register_conversion(
    Reminder,
    "clusterkit.Reminder",
    Conversion(
        lambda r: [
            r.name,
            r.due,
            r.missed,
            r.every,
            *([r.cron, r.zone] if r.cron else ()),
        ],
        lambda fields, _: Reminder(*fields[:6]),
    ),
)
