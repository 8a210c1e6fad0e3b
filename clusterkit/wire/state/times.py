"""The texts of dates, times and durations in a row.

A time with a zone is written in UTC, so that such texts sort as the times do. Its zone
follows in brackets, as in RFC 9557: `2026-07-01T10:00:00.000000Z[Europe/Berlin]`.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from typing import TYPE_CHECKING, Any, Final
from zoneinfo import ZoneInfo

from clusterkit.wire.state.form import Misfit, shown

if TYPE_CHECKING:
    from collections.abc import Callable

_MICROSECOND: Final = timedelta(microseconds=1)
_DURATION: Final = re.compile(r"PT(-?\d+)(?:\.(\d{1,6}))?S")
_UTC_OFFSET: Final = "+00:00"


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
        raise Misfit(f"{moment} is out of range in UTC; give it that zone") from None
    text = _text_of_datetime(in_utc)
    if (
        back != moment
    ):  # the clocks of the zone skip this time; adding a day can give one
        return f"{text}[{name}][{_text_of_offset(moment.utcoffset())}]"
    return text if name == _UTC_OFFSET else f"{text}[{name}]"


def _datetime_of_text(text: str) -> datetime:
    stamp, *zones = text.replace("]", "").split("[")
    moment = datetime.fromisoformat(stamp)
    if not zones:
        return moment
    zone = _zone_of_text(zones[0])
    if len(zones) == 1:
        return moment.astimezone(zone)
    skipped = moment.astimezone(_zone_of_text(zones[1]))
    first = skipped.replace(tzinfo=zone)
    return first if first.utcoffset() == skipped.utcoffset() else first.replace(fold=1)


def _text_of_time(value: time) -> str:
    text = value.replace(tzinfo=None).isoformat("microseconds")
    return text if value.tzinfo is None else f"{text}[{_text_of_zone(value.tzinfo)}]"


def _time_of_text(text: str) -> time:
    stamp, _, zone = text.removesuffix("]").partition("[")
    value = time.fromisoformat(stamp)
    return value.replace(tzinfo=_zone_of_text(zone)) if zone else value


def _text_of_zone(zone: tzinfo) -> str:
    if isinstance(zone, ZoneInfo):
        if zone.key is None:
            raise Misfit("the time zone has no name; use ZoneInfo(name)")
        _zone_of_text(zone.key)  # `ZoneInfo.from_file` takes any name
        return zone.key
    offset = zone.utcoffset(None)
    if offset is None:
        kind = type(zone).__module__
        raise Misfit(f"a time zone of {kind} would load as an offset; use ZoneInfo")
    return _text_of_offset(offset)


def _text_of_offset(offset: Any) -> str:
    if offset.microseconds:  # `fromisoformat` drops some of these
        raise Misfit("the offset of the time zone has a fraction of a second")
    return time(tzinfo=timezone(offset)).isoformat().removeprefix("00:00:00")


def _zone_of_text(text: str) -> Any:
    if text.startswith(("+", "-")):
        return time.fromisoformat(f"00:00:00{text}").tzinfo
    try:
        return ZoneInfo(text)
    except (KeyError, ValueError, OSError):  # unknown, no name, or a folder
        raise Misfit(
            f"the time zone {shown(text)} is unknown; install tzdata"
        ) from None


def _text_of_duration(duration: timedelta) -> str:
    total = duration // _MICROSECOND
    seconds, rest = divmod(abs(total), 1_000_000)
    return f"PT{'-' * (total < 0)}{seconds}{f'.{rest:06}' if rest else ''}S"


def _duration_of_text(text: str) -> timedelta:
    found = _DURATION.fullmatch(text)
    if found is None:
        raise ValueError(text)
    return int(found[1] + (found[2] or "").ljust(6, "0")) * _MICROSECOND


TEXTS: Final[list[tuple[type, Callable[[Any], str], Callable[[str], Any]]]] = [
    (datetime, _text_of_datetime, _datetime_of_text),
    (date, date.isoformat, date.fromisoformat),
    (time, _text_of_time, _time_of_text),
    (timedelta, _text_of_duration, _duration_of_text),
    (ZoneInfo, _text_of_zone, _zone_of_text),
]
"""Each type, with the functions to its text and back."""
