"""The ends of each pause after a failure, and of the time for a rollback."""

from math import inf
from types import SimpleNamespace

import pytest

from clusterkit.entities import failures
from clusterkit.entities.failures import Cause, Tally
from tests.durable.failures.releases import DAY, HOUR
from tests.promises import Promise

SHORTEST, LONGEST = SimpleNamespace(uniform=min), SimpleNamespace(uniform=max)


def of_post(cause):
    def pauses(rng):
        tries = age = 0
        while True:
            tries, pause = failures.after_post(
                cause, tries, age, rng, errors=tries, keeps_line=True
            )
            age += pause
            yield pause

    return pauses


def of_reminder(rng):
    count = 0
    while True:
        count, pause = failures.after_reminder(count, rng)
        yield pause


def of_step(cause):
    def pauses(rng):
        tally = Tally()
        while True:
            tally, pause = failures.after_step(cause, tally, rng)
            yield pause

    return pauses


def of_stuck_saga(rng):
    starts = 0
    while True:
        starts, pause = failures.after_stuck(Cause.BUG, starts, 0, rng)
        yield pause


@Promise("failing-work-backs-off")
@pytest.mark.parametrize(
    ("pauses", "most"),
    [
        (of_post(Cause.FAILED), 300),
        (of_post(Cause.BUG), 300),
        (of_reminder, 300),
        (of_step(Cause.FAILED), HOUR),
        (of_step(Cause.BUG), HOUR),
        (of_stuck_saga, 600),
    ],
    ids=["post", "post with a bug", "reminder", "step", "step with a bug", "saga"],
)
def test_pauses_grow_up_to_their_bound(pauses, most):
    for rng, share in (SHORTEST, 0.5), (LONGEST, 1):
        found = [pause for pause, _ in zip(pauses(rng), range(30), strict=False)]
        assert found == sorted(found)
        assert (found[0], found[-1]) == (share, share * most)


@Promise("failing-work-backs-off")
@pytest.mark.parametrize(("deaths", "most"), [(0, 300), (4, 600)])
def test_the_attempts_of_a_task_pause_from_the_second_failure_on(deaths, most):
    assert failures.attempt_pause(2, deaths, SHORTEST) >= 0.5
    assert failures.attempt_pause(30, deaths, LONGEST) == most


@Promise("host-killing-work-held")
def test_the_first_try_of_held_work_comes_within_40_minutes():
    for rng, pause in (SHORTEST, 1200), (LONGEST, 2400):
        assert failures.hold_post(12, rng)[1] == pause
        assert failures.hold_reminder(13, 30 * DAY, rng)[1] == pause
        assert failures.before_init(12, 0, rng) == pause
    assert not failures.has_killed(11)
    assert failures.hold_reminder(12, 0, LONGEST) is None
    assert failures.before_init(11, 0, LONGEST) == 300


@Promise("host-killing-work-held")
@pytest.mark.parametrize(("held", "ends"), [(7 * DAY - 60, False), (7 * DAY, True)])
def test_only_a_death_after_a_week_ends_the_tries(held, ends):
    tries, _ = failures.before_post(failures.HELD + 2 * held // 60, LONGEST)
    pauses = (
        failures.hold_post(tries, LONGEST)[1],
        failures.hold_reminder(failures.HELD_REMINDER_TRY, held, LONGEST)[1],
        failures.before_init(20, held, LONGEST),
    )
    assert [pause == inf for pause in pauses] == [ends] * 3


@Promise("host-killing-work-held")
@pytest.mark.parametrize("rng", [SHORTEST, LONGEST], ids=["shortest", "longest"])
def test_a_held_post_counts_the_time_of_its_pauses(rng):
    tries, pause = failures.hold_post(12, rng)
    times = [0]
    while pause < inf:
        times.append(times[-1] + pause)
        tries, pause = failures.hold_post(failures.before_post(tries, rng)[0], rng)
    assert times[-2] < 7 * DAY <= times[-1]
