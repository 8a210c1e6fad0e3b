"""Cron lines and zones, without a node."""

import random
from datetime import UTC, datetime, time, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo

import pytest
import pytz

from clusterkit.errors import ConfigError
from clusterkit.locks.schedule import (
    as_datetime,
    decode_calendar,
    encode_calendar,
    parse_schedule,
)
from tests.promises import Promise

BERLIN = "Europe/Berlin"
HOUR = 3600 * 10**6


def moment(text):
    return int(datetime.fromisoformat(f"{text}Z").timestamp()) * 10**6


def shown(schedule, start, count):
    due, texts = moment(start), []
    for _ in range(count):
        due = schedule.next_after(due)
        texts.append(f"{as_datetime(due, schedule.zone):%m-%d %H:%M%z}"[:-2])
    return ", ".join(texts)


@Promise("job-runs-on-one-node")
@pytest.mark.parametrize(
    ("line", "start", "expected"),
    [
        ("0 8 * * mon", "2024-03-20T00:00", "03-25 08:00+01, 04-01 08:00+02"),
        ("@monthly", "2024-01-31T23:00", "03-01 00:00+01, 04-01 00:00+02"),
        ("0 0 L * *", "2024-02-01T00:00", "02-29 00:00+01, 03-31 00:00+01"),
        ("0 0 * * mon#1", "2024-01-02T00:00", "02-05 00:00+01, 03-04 00:00+01"),
        ("0 0 31 2 fri", "2024-01-01T00:00", "02-02 00:00+01, 02-09 00:00+01"),
        ("5-5/10 1 * * *", "2024-01-01T00:00", "01-01 01:05+01, 01-02 01:05+01"),
        ("30 2 * * *", "2024-03-30T12:00", "03-31 03:00+02, 04-01 02:30+02"),
        ("0,30 2,3 * * *", "2024-03-30T12:00", "03-31 03:00+02, 03-31 03:30+02"),
        ("30 2 * * *", "2024-10-26T12:00", "10-27 02:30+02, 10-28 02:30+01"),
        ("30 2 * * *", "2024-10-27T01:10", "10-28 02:30+01, 10-29 02:30+01"),
        ("30 * * * *", "2024-10-27T00:00", "10-27 02:30+02, 10-27 02:30+01"),
    ],
)
def test_a_line_is_due_by_the_clocks_of_its_zone(line, start, expected):
    assert shown(parse_schedule(line, BERLIN), start, 2) == expected


@pytest.mark.parametrize(
    ("clean", "typed"),
    [
        ("0 8 * * MON", ["\ufeff 0\t8  * *\xa0mon\r\n", "'0 8 ? * Mondays'"]),
        ("0 8 * * MON", ["\u201c0 8 * * monday\u201d", "0 8 * * mon # the report"]),
        ("0 8 * * MON-FRI", ["0 8 * * Monday - Friday", "0 8 * * mon\u2013fri"]),
        ("0 8 * * TUE,THU", ["0 8 * * Tues, Thurs"]),
        ("0 8 * * 6-7", ["0 8 * * 6-0", "0 8 * * 6-sun"]),
        ("0 8 * * SUN-SUN", ["0 8 * * sunday-sunday"]),
        ("0 0 1 JAN,SEP *", ["0 0 1 January,Sept *"]),
        ("0 0 * * *", ["@daily", ' "@Midnight" ']),
        ("02:00:00", [" 2:00\n", '"02:00"']),
    ],
)
def test_a_line_may_be_typed_in_many_ways(clean, typed):
    for text in typed:
        schedule = parse_schedule(text, f' "{BERLIN}"\n')
        assert encode_calendar(schedule) == f"{BERLIN} {clean}"


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("Mondays at 8", 'neither a time of day.*"0 8 \\* \\* mon"'),
        ("the first of the month", 'bad minute.*"0 0 1 \\* \\*"'),
        ("0 8 * *", "five fields"),
        ("0 0 8 * * mon", "has 6 fields; leave out seconds"),
        ("0 8 * * 1 /bin/report", "has 6 fields.*command"),
        ("0 8 * * *\n0 9 * * *", "has 10 fields"),
        ("0 24 * * *", "bad hour"),
        ("0 8 * * monkey", "bad day-of-week"),
        ("0 0 30 2 *", "bad day-of-month"),
        ("0 0 */20 * 1L", "never due"),
        ("*/90 * * * *", "step above 60.*timedelta"),
        ("0 */36 * * *", "step above 24"),
        ("0 0 */45 * *", "step above 31.*each month"),
        ("0 0 1 */18 *", "step above 12.*each year"),
        ("0 8 * * mon/14", "step above 7.*each week"),
        ("@reboot", "not one of @hourly"),
        pytest.param("1" * 5000 + " * * * *", "more than 1,000", id="long"),
    ],
)
def test_a_refusal_names_the_cause(text, cause):
    with pytest.raises(ConfigError, match=cause):
        parse_schedule(text, None)


@Promise("job-counts-missed")
@pytest.mark.parametrize(
    ("zone", "jump"),
    [
        (BERLIN, "2024-03-31"),
        (BERLIN, "2024-10-27"),
        ("America/Havana", "2024-03-10"),
        ("America/Santiago", "2024-04-07"),
        ("America/Nuuk", "2024-03-31"),
        ("Pacific/Apia", "2011-12-30"),
    ],
)
def test_catching_up_counts_what_single_steps_find(zone, jump):
    rng = random.Random(jump)
    for line in ("0 */5 * * *", "30 0,2,23 * * *", "30 23 * * 3-6", "*/30 0-2 * * *"):
        cron = parse_schedule(line, zone)
        for _ in range(4):
            start = due = moment(f"{jump}T00:00") - rng.randrange(120 * HOUR)
            now, count = start + rng.randrange(240 * HOUR), 0
            while (following := cron.next_after(due)) <= now:
                due, count = following, count + 1
            assert cron.catch_up(start, now) == (due, count)


def test_catching_up_counts_each_minute_of_a_year():
    start, now = moment("2023-01-01T00:00"), moment("2024-01-01T00:00")
    assert parse_schedule("* * * * *", BERLIN).catch_up(start, now) == (now, 525_600)


@pytest.mark.parametrize("every", ["02:00", "0 2 * * *", None])
@pytest.mark.parametrize(
    ("zone", "offset"),
    [
        (pytz.timezone(BERLIN), "+02"),
        (datetime.fromtimestamp(0, pytz.timezone(BERLIN)).tzinfo, "+02"),
        (pytz.FixedOffset(60), "+01"),
        (pytz.utc, "+00"),
    ],
)
def test_a_zone_of_pytz_is_right(every, zone, offset):
    arguments = (every, zone) if every else (time(2, tzinfo=zone), None)
    schedule = parse_schedule(*arguments)
    assert shown(schedule, "2024-06-30T12:00", 1) == f"07-01 02:00{offset}"
    assert decode_calendar(encode_calendar(schedule)) == schedule


@pytest.mark.parametrize("every", [time(2, 0, 1, 5), "0 8 * * sat-sun"])
@pytest.mark.parametrize(
    "zone", [None, UTC, ZoneInfo(BERLIN), timezone(-timedelta(hours=3.5), "NST")]
)
def test_a_stored_schedule_is_the_same(every, zone):
    schedule = parse_schedule(every, zone)
    assert decode_calendar(encode_calendar(schedule)) == schedule


def test_a_schedule_that_cannot_be_stored_or_read_is_refused():
    with pytest.raises(ConfigError, match="no name"):
        encode_calendar(parse_schedule("@daily", tzinfo()))
    for text in ("", "Mars/Olympus 02:00", "+x 02:00", "UTC 25:00", "UTC 1 2"):
        with pytest.raises(ConfigError):
            decode_calendar(text)
