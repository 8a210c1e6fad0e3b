"""Checks of the arguments of `Entity.remind`."""

from __future__ import annotations

from datetime import datetime, time
from typing import TYPE_CHECKING, Any, Final, cast as typed

from clusterkit.clock import SECOND
from clusterkit.entities.reminders.schedule import Timing, calendar_of
from clusterkit.errors import ConfigError
from clusterkit.errors.refused_input import out_of_range, past_limit
from clusterkit.locks.schedule import as_moment, encode_calendar, parse_schedule
from clusterkit.names import MAX_KEY, is_key, to_seconds

if TYPE_CHECKING:
    from clusterkit.locks.schedule import Calendar

MIN_PERIOD: Final = 0.1
"""The shortest period in seconds. Each delivery takes three transactions."""

MAX_YEARS: Final = 1000
"""Bounds all times, so that their sums fit into a `datetime`."""

MAX_CRON: Final = 1000
"""Most characters of a cron line with its zone. They have to fit into a PostgreSQL index."""

_MAX_SECONDS: Final = MAX_YEARS * 366 * 86_400


def checked_name(name: object) -> str:
    """Return the name of a reminder as plain text, or raise `ConfigError`."""
    if not isinstance(name, str) or not is_key(name):
        raise ConfigError(
            f"the name of a reminder must be text of 1 to {MAX_KEY} bytes without "
            f"control characters, not {name!r:.100}"
        )
    return str.__str__(name)  # for an enum member, this gives its value


def checked_timing(at: object, after: object, every: Any, zone: Any = None) -> Timing:
    """Return the times of a reminder in microseconds, or raise `ConfigError`."""
    if at is None and after is None and every is None:
        raise ConfigError("a reminder needs a time; give at=, after= or every=")
    if at is not None and after is not None:
        raise ConfigError("a reminder has one first time; give at= or after=, not both")
    cron = _cron(every, zone)
    return Timing(
        None if at is None else _moment(at),
        None if after is None else _duration("after", after, 0),
        0 if every is None or cron else _duration("every", every, MIN_PERIOD),
        cron,
    )


def _cron(every: Any, zone: Any) -> str:
    if zone is None and not isinstance(every, (str, time)):
        return ""
    # Given a zone but no calendar, this raises the same error as for a scheduled job.
    text = encode_calendar(typed("Calendar", parse_schedule(every, zone)))
    if len(text) > MAX_CRON:
        raise past_limit(
            ConfigError(
                f"the cron line of a reminder and its zone may have {MAX_CRON} characters, "
                f"not {len(text)}; use ranges and steps, such as 0-30/2"
            )
        )
    calendar_of(text)  # raises for a zone that cannot be found by its name
    return text


def _moment(at: object) -> int:
    if not isinstance(at, datetime):
        raise ConfigError(
            f"at must be a datetime with a time zone, not {at!r:.100}; use after= for a "
            "delay, or datetime.fromtimestamp(seconds, UTC) for a timestamp"
        )
    return checked_moment(at, "at")


def checked_moment(at: datetime, what: str) -> int:
    """Return the argument `what` as microseconds since 1970, or raise `ConfigError`."""
    if at.utcoffset() is None:
        raise ConfigError(
            f"{what}={at} has no time zone, and nodes may be in different ones; use "
            "datetime.now(UTC), tzinfo=UTC, or .astimezone() for local time"
        )
    if abs(at.year - 1970) > MAX_YEARS:
        raise past_limit(
            ConfigError(f"{what} must be within {MAX_YEARS} years of 1970, not {at}")
        )
    if at.tzname() == "LMT" and (localize := getattr(at.tzinfo, "localize", None)):
        # As `tzinfo=`, a zone of pytz has the offset of its oldest era, such as +00:53.
        at = typed("datetime", localize(at.replace(tzinfo=None)))
    return as_moment(at)


def _duration(what: str, value: Any, least: float) -> int:
    seconds = to_seconds(value)
    if (
        isinstance(seconds, bool)
        or not isinstance(seconds, (int, float))
        or not least <= seconds <= _MAX_SECONDS
    ):
        raise out_of_range(
            f"{what} must be seconds or a timedelta, from {least:g} s to {MAX_YEARS} "
            f"years, not {value!r:.100}",
            value,
        )
    return round(seconds * SECOND)
