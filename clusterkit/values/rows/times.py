"""The texts of dates, times and durations in a row.

A time with a zone is written in UTC, so that such texts sort as the times do. Its zone
follows in brackets, as in RFC 9557: `2026-07-01T10:00:00.000000Z[Europe/Berlin]`.

Operators type these texts too. So more formats are read than written, but no ambiguous one.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from fractions import Fraction
from typing import TYPE_CHECKING, Any, Final
from zoneinfo import ZoneInfo, available_timezones

from clusterkit.errors.refused_input import past_limit
from clusterkit.values.rows.schema import Mismatch, shown

if TYPE_CHECKING:
    from collections.abc import Callable

_MICROSECOND: Final = timedelta(microseconds=1)
_UTC_OFFSET: Final = "+00:00"

_WRITTEN: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z?")
"""A time in UTC or without a zone, as a row has it."""

# `fromisoformat` alone would read `2026-07-01+02:00` as two o'clock, and `10.5` as 10:00.
_STAMP: Final = re.compile(r"(\d{4}-?(?:\d\d-?\d\d|W\d\d-?\d))(?:(?:T|_| +)(.+))?")
_CLOCK: Final = re.compile(
    r"T?((?:\d\d|\d(?=:))(?::?\d\d(?::?\d\d(?:[.,]\d+)?)?)?) *"
    r"(?:(Z|UTC|GMT)|([+-]\d\d(?::?[0-5]\d){0,2}))?"
)
_DURATION: Final = re.compile(
    r"([+-]?)P(?=.)(?:#W)?(?:#D)?(?:T(?=.)(?:#H)?(?:#M)?(?:#S)?)?".replace(
        "#", r"(-?\d+(?:[.,]\d+)?)"
    )
)
_CLOCK_DURATION: Final = re.compile(
    r"([+-]?)(?=\d)(?:(\d+) ?(?:D|DAYS?),? *)?(?:(\d+):([0-5]\d):([0-5]\d(?:[.,]\d+)?))?"
)
_SECONDS: Final = (7 * 86_400, 86_400, 3_600, 60, 1)


def _text_of_datetime(moment: datetime) -> str:
    zone = moment.tzinfo
    if zone is None:
        return moment.isoformat("T", "microseconds")
    if zone is UTC:
        return moment.isoformat("T", "microseconds").replace(_UTC_OFFSET, "Z")
    name = _text_of_zone(zone)
    try:
        in_utc = moment.astimezone(UTC)
        back = in_utc.astimezone(zone)
    except OverflowError:
        raise past_limit(
            Mismatch(f"{moment} is out of range in UTC; give it that zone")
        ) from None
    text = _text_of_datetime(in_utc)
    # The zone's clocks may skip this time; adding a day can give such a time.
    if back != moment:
        return f"{text}[{name}][{_text_of_offset(moment.utcoffset())}]"
    return text if name == _UTC_OFFSET else f"{text}[{name}]"


def _datetime_of_text(text: str) -> datetime:
    if _WRITTEN.fullmatch(text):
        return datetime.fromisoformat(text)
    stamp, *zones = text.replace("]", "").split("[")
    day, clock = _groups(_STAMP, stamp)
    clock = _iso_clock(clock or "00")
    moment = datetime.fromisoformat(f"{day}T{clock}")
    if not zones:
        return moment
    zone = _zone_of_text(zones[0])
    if not clock.endswith(("Z", "-00:00")):  # these say nothing about the local time
        return _local(moment, zone)
    if len(zones) == 1:
        return moment.astimezone(zone)
    skipped = moment.astimezone(_zone_of_text(zones[1]))
    first = skipped.replace(tzinfo=zone)
    return first if first.utcoffset() == skipped.utcoffset() else first.replace(fold=1)


def _local(moment: datetime, zone: tzinfo) -> datetime:
    """Return a local time in a zone. Its offset, if any, must match the zone."""
    first, second = (moment.replace(tzinfo=zone, fold=fold) for fold in (0, 1))
    is_one = first.utcoffset() == second.utcoffset()
    if is_one and moment.tzinfo is None:
        return first
    for local in first, second:
        if local.utcoffset() == moment.utcoffset():
            return local.astimezone(UTC).astimezone(zone)
    problem = "the zone has another offset at this time"
    if moment.tzinfo is None:
        problem = "the clocks of the zone skip or repeat this time"
    texts = {shown(f"{each.isoformat()}[{zone}]"): 0 for each in (first, second)}
    raise Mismatch(f"{problem}; write it as {' or '.join(texts)}")


def _groups(pattern: re.Pattern[str], text: str) -> tuple[str, ...]:
    found = pattern.fullmatch(text.strip().upper())
    if found is None:
        raise ValueError(text)
    return found.groups("")


def _iso_clock(text: str) -> str:
    clock, utc, offset = _groups(_CLOCK, text)
    return f"{'0' * (clock[1] == ':')}{clock}{'Z' if utc else offset}"


def _date_of_text(text: str) -> date:
    return date.fromisoformat(text.strip().upper())


def _text_of_time(value: time) -> str:
    text = value.replace(tzinfo=None).isoformat("microseconds")
    return text if value.tzinfo is None else f"{text}[{_text_of_zone(value.tzinfo)}]"


def _time_of_text(text: str) -> time:
    stamp, _, zone = text.strip().removesuffix("]").partition("[")
    value = time.fromisoformat(_iso_clock(stamp))
    if not zone:
        return value
    local = value.replace(tzinfo=_zone_of_text(zone))
    if value.tzinfo is not None and value.utcoffset() != local.utcoffset():
        raise ValueError(text)  # without a date, a zone has no offset to compare
    return local


def _text_of_zone(zone: tzinfo) -> str:
    if isinstance(zone, ZoneInfo):
        if zone.key is None:
            raise Mismatch("the time zone has no name; use ZoneInfo(name)")
        _zone_of_text(zone.key)  # `ZoneInfo.from_file` takes any name
        return zone.key
    offset = zone.utcoffset(None)
    if offset is None:
        kind = type(zone).__module__
        raise Mismatch(f"a time zone of {kind} would load as an offset; use ZoneInfo")
    return _text_of_offset(offset)


def _text_of_offset(offset: Any) -> str:
    if offset.microseconds:  # `fromisoformat` drops some of these
        raise Mismatch("the offset of the time zone has a fraction of a second")
    return time(tzinfo=timezone(offset)).isoformat().removeprefix("00:00:00")


def _zone_of_text(text: str) -> Any:
    text = text.strip().removeprefix("!")  # RFC 9557 marks a zone as critical so
    if text.startswith(("+", "-")):
        return time.fromisoformat(_iso_clock(f"00:00:00{text}")).tzinfo
    try:
        return ZoneInfo(text)
    except (KeyError, ValueError, OSError):  # unknown, no name, or a folder
        for name in available_timezones():
            if name.lower() == text.lower():
                return ZoneInfo(name)
        raise Mismatch(
            f"the time zone {shown(text)} is unknown; install tzdata, or write a name "
            "such as Europe/Berlin"
        ) from None


def _text_of_duration(duration: timedelta) -> str:
    total = duration // _MICROSECOND
    seconds, rest = divmod(abs(total), 1_000_000)
    return f"PT{'-' * (total < 0)}{seconds}{f'.{rest:06}' if rest else ''}S"


def _duration_of_text(text: str) -> timedelta:
    is_iso = "P" in text.upper()
    sign, *parts = _groups(_DURATION if is_iso else _CLOCK_DURATION, text)
    if not is_iso and sign == "-" and parts[0] and parts[1]:
        if ", " not in text or "DAY" not in text.upper():
            raise ValueError(text)  # the sign may or may not apply to the hours
        sign, parts[0] = "", f"-{parts[0]}"  # as `str` writes a negative timedelta
    seconds = sum(
        unit * (int(part) if part.isdigit() else Fraction(part.replace(",", ".")))
        for part, unit in zip(parts, _SECONDS[-len(parts) :], strict=True)
        if part
    )
    return round(seconds * (-1_000_000 if sign == "-" else 1_000_000)) * _MICROSECOND


TEXTS: Final[list[tuple[type, Callable[[Any], str], Callable[[str], Any], str]]] = [
    (
        datetime,
        _text_of_datetime,
        _datetime_of_text,
        '"2026-07-01T10:00:00Z" or "2026-07-01T10:00:00[Europe/Berlin]"',
    ),
    (date, date.isoformat, _date_of_text, '"2026-07-01"'),
    (time, _text_of_time, _time_of_text, '"14:30:00" or "14:30:00[Europe/Berlin]"'),
    (
        timedelta,
        _text_of_duration,
        _duration_of_text,
        '"PT90S", "1:30:00" or "P400DT2H", without months or years',
    ),
    (ZoneInfo, _text_of_zone, _zone_of_text, '"Europe/Berlin"'),
]
"""Each type, with the functions to its text and back, and examples for an error."""
