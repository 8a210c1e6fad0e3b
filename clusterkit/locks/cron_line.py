"""Cron lines as people type them, checked and brought into the form that cronsim reads."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Final

from clusterkit.errors import ConfigError

MAX_LENGTH: Final = 1_000
"""Most characters of a cron line. One that lists every value has about 400."""

_NICKNAMES: Final = {
    "@HOURLY": "0 * * * *",
    "@DAILY": "0 0 * * *",
    "@MIDNIGHT": "0 0 * * *",
    "@WEEKLY": "0 0 * * 0",
    "@MONTHLY": "0 0 1 * *",
    "@YEARLY": "0 0 1 1 *",
    "@ANNUALLY": "0 0 1 1 *",
}
_CYCLES: Final = ((60, "hour"), (24, "day"), (31, "month"), (12, "year"), (7, "week"))
"""For each field, how many values it has, and the time after which they repeat."""

_BOUNDS: Final = ((0, 59), (0, 23), (1, 31), (1, 12), (0, 6))
_NUMBERS: Final = {
    name: number
    for names in (
        "MON TUE WED THU FRI SAT",
        "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC",
    )
    for number, name in enumerate(names.split(), 1)
}
_LONG_NAME: Final = (
    r"\b((SUN|MON|TUES?|WED(NES)?|THU(RS?)?|FRI|SAT(UR)?)(DAYS?)?|JANUARY|FEBRUARY|MARCH"
    r"|APRIL|JUNE|JULY|AUGUST|SEPT(EMBER)?|OCTOBER|NOVEMBER|DECEMBER)\b"
)
_FIELDS: Final = (
    "a cron line has five fields: minute (0-59), hour (0-23), day of the month (1-31), "
    'month (1-12 or jan) and day of the week (0-7 or mon); "0 8 * * mon" is Mondays at '
    '8, and "0 0 1 * *" the first of the month'
)


def parse_cron_line(text: str) -> str:
    """Return a cron line as five fields in upper case, with one blank between them.

    Raises:
        ConfigError: The text is not a cron line, or the line is never due.
    """
    from cronsim import CronSim, CronSimError  # noqa: PLC0415 - few nodes need it

    if len(text) > MAX_LENGTH:
        raise _refusal(text, f"has more than {MAX_LENGTH:,} characters; {_FIELDS}")
    fields = _fields(text)
    _check_form(text, fields)
    # cronsim takes the name for day 0, so "SAT-SUN" would be a range that runs backwards.
    fields[4] = re.sub(r"\b(?!SUN|0+-)(\w+)-(SUN|0)\b", r"\1-7", fields[4])
    line = " ".join(fields)
    try:
        # It searches 50 years, and the rarest day, such as Monday 29 February, takes 40.
        first = next(CronSim(line, datetime(2000, 1, 1, tzinfo=UTC)), None)
    except CronSimError as error:
        _check_ranges(text, fields)
        raise _refusal(text, f"has a {str(error).lower()}; {_FIELDS}") from None
    if first is None:
        raise _refusal(text, f"is never due, since no date matches it; {_FIELDS}")
    return line


def _fields(text: str) -> list[str]:
    line = re.sub(r"\s#(?![0-9]).*", "", text).upper()  # a comment, unlike "MON#1"
    line = re.sub(r"\s*,\s*", ",", line)
    line = re.sub(r"\s*[-\u2010-\u2015]\s*", "-", line)  # editors set longer dashes
    line = re.sub(_LONG_NAME, lambda name: name[0][:3], line)
    fields = _NICKNAMES.get(line.strip(), line).split()
    return ["*" if field == "?" else field for field in fields]


def _check_form(text: str, fields: list[str]) -> None:
    if len(fields) == 1 and fields[0].startswith("@"):
        raise _refusal(text, f"is not one of {', '.join(_NICKNAMES).lower()}")
    # Programs disagree on a sixth field: it is the second, first or last, or the year.
    if len(fields) > 5 and "*" in text:
        problem = f"has {len(fields)} fields; leave out seconds, year, zone and command"
        raise _refusal(text, f"{problem}: {_FIELDS}")
    if len(fields) != 5:
        problem = 'is neither a time of day, such as "02:00", nor a cron line'
        raise _refusal(text, f"{problem}; give an interval as a number, and {_FIELDS}")
    for field, (most, unit) in zip(fields, _CYCLES, strict=True):
        # cron would run "*/90" each hour.
        if any(int(step) > most for step in re.findall(r"/([0-9]+)", field)):
            problem = f"has a step above {most}, but cron counts anew each {unit}"
            raise _refusal(text, f"{problem}; give such an interval as a timedelta")


def _check_ranges(text: str, fields: list[str]) -> None:
    for field, (lowest, highest) in zip(fields, _BOUNDS, strict=True):
        for ends in re.findall(r"(\w+)-(\w+)", field):
            first, last = (
                int(e) if e.isdecimal() else _NUMBERS.get(e, -1) for e in ends
            )
            if lowest <= last < first <= highest:
                problem = (
                    f"has the range {'-'.join(ends).lower()}, but a range must rise"
                )
                both = f"{first}-{highest},{lowest}-{last}"
                raise _refusal(text, f"{problem}; split it in two, as in {both}")


def _refusal(text: str, problem: str) -> ConfigError:
    return ConfigError(f"every={text!r:.100} {problem}")
