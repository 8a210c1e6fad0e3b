"""When a job or reminder is due.

All times are microseconds since 1970; nothing here reads a clock.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, time, timedelta, timezone, tzinfo
from itertools import takewhile
from typing import TYPE_CHECKING, Final, TypeAlias

from clusterkit.clock import EPOCH, MICROSECOND
from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.locks.cron_line import parse_cron_line
from clusterkit.locks.terms import is_between
from clusterkit.names import to_seconds

if TYPE_CHECKING:
    from collections.abc import Iterator

Every: TypeAlias = str | time | float | timedelta | None

MIN_INTERVAL: Final = 0.1
MAX_INTERVAL: Final = 3_660 * 86_400.0

_TIME_OF_DAY: Final = re.compile(r"([01]?[0-9]|2[0-3])(:[0-5][0-9]){1,2}")
_WRAPPING: Final = " \t\r\n\xa0\u200b\ufeff\"'`\u2018\u2019\u201c\u201d\u201e"
"""Blanks, byte-order mark and quotes, which files and shells leave around a value."""


@frozen
class Interval:
    """Due at each multiple of a length of time."""

    length: int
    zone: tzinfo = UTC

    def next_after(self, moment: int) -> int:
        """Return the first due time after a moment."""
        return (moment // self.length + 1) * self.length

    def catch_up(self, due: int, now: int) -> tuple[int, int]:
        """Return the last due time up to `now`, and how many there were after `due`."""
        count = max(0, now // self.length - due // self.length)
        return (now - now % self.length if count else due), count


@frozen
class Daily:
    """Due once on each day of a zone's calendar.

    A time that occurs twice is due the first time. One that the clocks skip is due as
    much later as they jump.
    """

    at: time
    zone: tzinfo

    def next_after(self, moment: int) -> int:
        """Return the first due time after a moment."""
        # From the day before, whose time a jump may have moved past midnight.
        day = as_datetime(moment, self.zone).date() - timedelta(days=1)
        while True:
            local = datetime.combine(day, self.at, self.zone)
            # dateutil reads a skipped time as one before the jump.
            early = max(local - as_datetime(as_moment(local), self.zone), timedelta())
            if (due := as_moment(local + early)) > moment:
                return due
            day += timedelta(days=1)

    def catch_up(self, due: int, now: int) -> tuple[int, int]:
        """Return the last due time up to `now`, and how many there were after `due`."""
        count = 0
        while (following := self.next_after(due)) <= now:
            due, count = following, count + 1
        return due, count


@frozen
class Cron:
    """Due when the clocks of a zone match a cron line.

    As in Debian's cron, a fixed time that occurs twice is due the first time, and one that
    the clocks skip is due when they jump. A line whose minute or hour begins with `*`
    follows the clocks.
    """

    line: str
    zone: tzinfo

    def next_after(self, moment: int) -> int:
        """Return the first due time after a moment."""
        return next(self._after(moment))

    def catch_up(self, due: int, now: int) -> tuple[int, int]:
        """Return the last due time up to `now`, and how many there were after `due`."""
        # Due days without a jump are alike, so one is counted for all. A year of
        # "* * * * *" would hold up the node for seconds.
        count, usual = 0, list[int]()
        while (first := self.next_after(due)) <= now:
            day = datetime.combine(as_datetime(first, self.zone), time(), self.zone)
            begin, end = as_moment(day), as_moment(day + timedelta(days=1))
            offsets = {as_datetime(m, self.zone).utcoffset() for m in (begin - 1, end)}
            is_usual = due < begin and end <= now and len(offsets) == 1
            if is_usual and usual:
                times = usual
            else:
                last = max(first, min(end - 1, now))
                times = [m - begin for m in takewhile(last.__ge__, self._after(due))]
            usual = times if is_usual else usual
            due, count = begin + times[-1], count + len(times)
        return due, count

    def _after(self, moment: int) -> Iterator[int]:
        from cronsim import CronSim  # noqa: PLC0415 - few nodes need it

        for match in CronSim(self.line, as_datetime(moment, self.zone)):
            # From within a repeated hour, cronsim returns times of its first pass.
            if (due := as_moment(match)) > moment:
                moment = due
                yield due


Calendar: TypeAlias = Daily | Cron

Schedule: TypeAlias = Interval | Calendar | None
"""None is for a job that runs one time ever."""


def as_moment(local: datetime) -> int:
    """Return a `datetime` with a zone as microseconds since 1970."""
    return (local - EPOCH) // MICROSECOND


def as_datetime(moment: int, zone: tzinfo) -> datetime:
    """Return a moment as the clocks of a zone show it."""
    return (EPOCH + moment * MICROSECOND).astimezone(zone)


def as_text(moment: int) -> str:
    """Return a moment in ISO 8601, in UTC and in whole seconds."""
    return as_datetime(moment, UTC).isoformat(timespec="seconds")


def parse_schedule(every: Every, zone: str | tzinfo | None) -> Schedule:
    """Return the schedule for the arguments of `ClusterNode.once`.

    Raises:
        ConfigError: They are not valid.
    """
    if isinstance(every, str):
        return _calendar(every.strip(_WRAPPING), _zone(zone))
    if isinstance(every, time):
        if every.tzinfo is not None and zone is not None:
            raise ConfigError(f"every={every!r} has a zone already; leave out zone=")
        return Daily(every.replace(tzinfo=None, fold=0), _zone(every.tzinfo or zone))
    schedule = None if every is None else _interval(every)
    if zone is not None:
        raise ConfigError(
            'zone needs a time of day or a cron line, such as every="02:00"'
        )
    return schedule


def encode_calendar(calendar: Calendar) -> str:
    """Return a schedule as text for the store: its zone, a blank, and its time or line.

    Raises:
        ConfigError: Its zone has no name by which another node could find it.
    """
    zone = _name_of(calendar.zone)
    if zone is None:
        raise ConfigError(
            f"the zone {calendar.zone!r:.100} has no name that can be stored; give a "
            'name such as "Europe/Berlin"'
        )
    return f"{zone} {_times_of(calendar)}"


def decode_calendar(text: str) -> Calendar:
    """Return the schedule for a text of `encode_calendar`.

    Raises:
        ConfigError: The text is not valid, or this machine does not know its zone.
    """
    name, _, times = text.partition(" ")
    try:
        offset = time.fromisoformat(f"00:00{name}").tzinfo if name[0] in "+-" else None
        at = time.fromisoformat(times) if ":" in times else None
    except (ValueError, IndexError) as error:
        raise ConfigError(f"the stored schedule {text!r:.100} is not valid") from error
    zone = _zone(offset or name)
    return Cron(parse_cron_line(times), zone) if at is None else Daily(at, zone)


def describe(schedule: Interval | Calendar) -> str:
    """Return a text that is the same on all nodes with this schedule."""
    if isinstance(schedule, Interval):
        return f"{schedule.length / 1e6} s"
    zone = _name_of(schedule.zone)
    if zone is None:  # its repr may differ from process to process
        seasons = (datetime(2025, month, 1, tzinfo=schedule.zone) for month in (1, 7))
        zone = "/".join(f"{day:%z}" for day in seasons)
    return f"{zone} {_times_of(schedule)}"


def described(text: str) -> Schedule:
    """Return the schedule for a text of `describe`; None if its zone is unknown here."""
    if text.endswith(" s"):
        return Interval(round(float(text.removesuffix(" s")) * 1e6))
    try:
        return decode_calendar(text)
    except ConfigError:
        return None


def _calendar(text: str, zone: tzinfo) -> Calendar:
    if _TIME_OF_DAY.fullmatch(text):
        hour, minute, second, *_ = map(int, f"{text}:0".split(":"))
        return Daily(time(hour, minute, second), zone)
    return Cron(parse_cron_line(text), zone)


def _times_of(calendar: Calendar) -> str:
    return calendar.line if isinstance(calendar, Cron) else calendar.at.isoformat()


def _interval(every: float | timedelta) -> Interval:
    seconds = to_seconds(every)
    if not is_between(seconds, MIN_INTERVAL, MAX_INTERVAL):
        raise ConfigError(
            'every must be a time of day such as "02:00", a cron line, or seconds or a '
            f"timedelta from {MIN_INTERVAL:g} s to ten years, not {every!r:.100}"
        )
    return Interval(round(float(seconds) * 1e6))


def _name_of(zone: tzinfo) -> str | None:
    """Return the key of a zone, or its fixed offset, such as "+02:00"."""
    if isinstance(zone, timezone):
        return (
            "UTC" if zone == UTC else time(tzinfo=zone).isoformat()[len("00:00:00") :]
        )
    key: str | None = getattr(zone, "key", None)
    return key


def _zone(zone: str | tzinfo | None) -> tzinfo:
    if isinstance(zone, tzinfo):
        if not hasattr(zone, "localize"):
            return zone
        # A zone of pytz keeps one offset in a datetime, by default that of its oldest era.
        if (offset := zone.utcoffset(None)) is not None:
            return timezone(offset)
        zone = str(zone)
    if isinstance(zone, str):
        zone = zone.strip(_WRAPPING)
    if zone is None or zone == "UTC":
        return UTC
    from zoneinfo import ZoneInfo  # noqa: PLC0415 - few nodes need it

    try:
        return ZoneInfo(zone)
    except (KeyError, ValueError, TypeError, OSError) as error:
        raise ConfigError(
            f'the zone {zone!r:.100} is unknown; give a name such as "Europe/Berlin", '
            "and install tzdata if this machine has no time zones"
        ) from error
