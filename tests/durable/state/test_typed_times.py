"""Times and durations are read as people mean them, or refused with a form that works."""

import re
from datetime import date, datetime, time, timedelta
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, strategies as st
from pydantic import TypeAdapter

from clusterkit.errors import DecodeError
from tests.durable.state.rows import loaded, plain

BERLIN = "[Europe/Berlin]"
SUMMER = f"2026-07-01T08:00:00.000000Z{BERLIN}"
IN_UTC = "2026-07-01T08:00:00.000000Z"


@pytest.mark.parametrize(
    ("cls", "typed", "stored"),
    [
        (datetime, f"2026-07-01T10:00:00{BERLIN}", SUMMER),
        (datetime, f"2026-07-01T10:00+02:00{BERLIN}", SUMMER),
        (datetime, f"2026-07-01T08:00Z{BERLIN}", SUMMER),
        (datetime, f"2026-07-01T08:00-00:00{BERLIN}", SUMMER),
        (datetime, " 2026-07-01 10:00 [!europe/berlin] ", SUMMER),
        (datetime, "2026-07-01T10:00[+02:00]", f"{IN_UTC}[+02:00]"),
        (datetime, "2026-07-01 10:00:00+02", f"{IN_UTC}[+02:00]"),
        (datetime, "2026-07-01t08:00:00z", IN_UTC),
        (datetime, "2026-07-01 8:00 UTC", IN_UTC),
        (datetime, "20260701T080000,0Z", IN_UTC),
        (datetime, "2026-07-01", "2026-07-01T00:00:00.000000"),
        (
            datetime,
            f"2026-10-25T02:30+01:00{BERLIN}",
            f"2026-10-25T01:30:00.000000Z{BERLIN}",
        ),
        (
            datetime,
            f"2026-10-25T02:30+02:00{BERLIN}",
            f"2026-10-25T00:30:00.000000Z{BERLIN}",
        ),
        (date, " 2026-07-01", "2026-07-01"),
        (time, "9:30", "09:30:00.000000"),
        (time, "09:30z", "09:30:00.000000[+00:00]"),
        (timedelta, "PT1H", "PT3600S"),
        (timedelta, "p1dt2h", "PT93600S"),
        (timedelta, "P1W", "PT604800S"),
        (timedelta, "-PT1H30M", "PT-5400S"),
        (timedelta, "PT-1H-30M", "PT-5400S"),
        (timedelta, "PT-0.5S", "PT-0.500000S"),
        (timedelta, "PT1,5H", "PT5400S"),
        (timedelta, "1:30:00", "PT5400S"),
        (timedelta, "-1:30:00", "PT-5400S"),
        (timedelta, "1d,01:00:00.25", "PT90000.250000S"),
        (timedelta, "2 days", "PT172800S"),
        (timedelta, "-1 day, 23:00:00", "PT-3600S"),
    ],
)
def test_a_typed_text_is_read_as_it_is_meant(cls, typed, stored):
    assert plain(loaded(cls, typed).row) == stored


@pytest.mark.parametrize(
    ("cls", "typed", "problem"),
    [
        (datetime, f"2026-03-29T02:30{BERLIN}", "skip or repeat"),
        (datetime, f"2026-10-25T02:30{BERLIN}", "skip or repeat"),
        (datetime, f"2026-07-01T10:00+01:00{BERLIN}", "another offset"),
        (datetime, f"2026-07-01T10:00+00:00{BERLIN}", "another offset"),
        *(
            (datetime, typed, "is no datetime")
            for typed in ("2026-07-01+02:00", "2026-07-01T10.5", "01/07/2026 10:00")
        ),
        (datetime, 1782900000, "int where datetime"),
        (date, "1.7.2026", "is no date"),
        (time, "2:30 PM", "is no time"),
        (time, "10:00Z[+02:00]", "is no time"),
        *(
            (timedelta, typed, "is no timedelta")
            for typed in ("P1M", "P1Y35D", "1:30", "90", "P", "PT", "", "-1d 1:00:00")
        ),
        (timedelta | None, 90, "int where timedelta"),
    ],
)
def test_a_refusal_shows_forms_that_work(cls, typed, problem):
    with pytest.raises(DecodeError, match=problem) as caught:
        loaded(cls, typed)
    forms = re.findall(r"""["'](.+?)["']""", str(caught.value).split("write it as")[1])
    assert forms
    for form in forms:
        assert isinstance(loaded(cls, form).value, cls)


def test_a_zone_is_read_in_any_case():
    assert loaded(ZoneInfo, "utc").value.key == "UTC"


@given(st.timedeltas(timedelta(-364), timedelta(364)))
def test_what_python_and_pydantic_write_for_a_duration_is_read(duration):
    for text in (
        str(duration),
        TypeAdapter(timedelta).dump_python(duration, mode="json"),
    ):
        assert loaded(timedelta, text).value == duration
