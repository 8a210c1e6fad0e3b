"""The deadlines of a shutdown that begins at 0, with a `drain_timeout` of 10 s."""

from __future__ import annotations

import re
from math import inf

import pytest

from clusterkit.runtime import shutdown
from clusterkit.runtime.shutdown.timetable import StopTimetable


def stopping(at, timeout=None):
    times = StopTimetable(0, 10, timeout)
    times.begin_stop(at)
    return times


def test_the_timeline_of_the_essay_is_that_of_the_timetable():
    rows = re.findall(r"([\d.]+) s +(\w+_(?:at|by)) ", shutdown.__doc__)
    assert len(rows) == 6
    for seconds, name in rows:
        assert getattr(stopping(9), name) == pytest.approx(float(seconds))


@pytest.mark.parametrize(
    ("name", "usual", "within_five"),
    [
        ("announced_by", 1, 0.5),
        ("watches_at", 4.5, 1.5),
        ("returns_at", 7.5, 2.5),
        ("finished_by", 9, 3),
        ("quiet_by", 9, 3),
        ("due_at", 10, 5),
        ("stopped_by", 15, 5),
    ],
)
def test_a_given_timeout_scales_the_fixed_deadlines(name, usual, within_five):
    found = [getattr(StopTimetable(100, 10, t), name) - 100 for t in (None, 5, 0, inf)]
    assert found == pytest.approx([usual, within_five, 0, inf])


@pytest.mark.parametrize(
    ("name", "by_time"),
    [
        ("moved_by", {0: 7.5, 8: 8.5}),
        ("met_by", {0: 2.5, 12: 13.5}),
        ("urgent_at", {0: 2, 7: 7.5}),
        ("stalls_at", {1: 4.5}),
        ("kept_entities_by", {0: 7.5, 9: 12}),
        ("end_stop", {10: 14, 16: 16}),
        ("delivered_by", {14: 14.5}),
        ("seconds_to_leave", {9: 2.5, 14: 0.5, 16: 0}),
        ("seconds_to_send", {1: 9, 14: 0.5, 16: 0}),
    ],
)
def test_a_step_gets_its_share_of_the_time_that_is_left(name, by_time):
    deadline = getattr(stopping(9), name)
    assert {now: deadline(now) for now in by_time} == pytest.approx(by_time)


@pytest.mark.parametrize(
    ("at", "quiet_hurry_cut"),
    [(0, (4, 6.4, 8)), (5, (9, 11.4, 13)), (9, (9, 12.84, 13.8)), (16, (9, 16, 16))],
)
def test_the_stop_has_drain_timeout_within_the_whole(at, quiet_hurry_cut):
    times = stopping(at)
    found = times.quiet_by, times.hurries_at, times.cuts_at
    assert found == pytest.approx(quiet_hurry_cut)


@pytest.mark.parametrize(
    ("at", "timeout", "event", "args", "delay"),
    [
        (0, None, "note_wait", (0, 2), 2),
        (0, None, "note_wait", (0, 7), 5),
        (9, None, "note_wait", (9, 10), 0),
        (0, 10, "note_wait", (0, 2), 0),
        (0, inf, "note_wait", (0, 2), 0),
        (0, None, "note_stop", (0, 1, 6.4), 1),
        (0, None, "note_stop", (0, 3, 6.4), 2.6),
        (3, None, "note_stop", (3, 4, 9.4), 0),
        (0, None, "extend_for_terminate", (3.2, 3.2), 5),
        (0, None, "extend_for_terminate", (7.5, 7.5), 0),
    ],
)
def test_work_puts_the_stop_off_if_there_is_time(at, timeout, event, args, delay):
    times = stopping(at, timeout)
    getattr(times, event)(*args)
    assert times.delay == pytest.approx(delay)


@pytest.mark.parametrize(("at", "ends", "new"), [(0, 6, 7.5), (0, 8, 8), (5, 6, 6)])
def test_a_terminate_has_as_long_as_a_backlog_if_there_is_time(at, ends, new):
    assert stopping(at).extend_for_terminate(6, ends) == new


def test_a_delay_puts_off_the_notices_and_the_end():
    times = stopping(0)
    times.note_wait(0, 2)
    assert (times.children_at(2, 6), times.notice_ends(2, 6)) == (4, 5)
    assert (times.end_stop(2), times.delivered_by(2)) == (10, 7)
