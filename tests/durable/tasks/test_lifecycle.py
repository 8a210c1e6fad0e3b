"""The laws of a task's life, on random walks through `transition`."""

from random import Random
from types import SimpleNamespace

import pytest

from clusterkit.actors.tasks.methods import ATTEMPTS
from clusterkit.sagas.lifecycle import (
    GAVE_UP,
    State,
    TaskEvent,
    allows,
    started,
    transition,
)
from tests.promises import Promise

EDGES = {
    State.READY: {State.RUNNING, State.PARKED, State.STUCK, State.ENDING, State.ENDED},
    State.RUNNING: {State.READY, State.PARKED, State.ENDING, State.ENDED},
    State.PARKED: {State.READY, State.ENDING, State.ENDED},
    State.STUCK: {State.READY, State.ENDING, State.ENDED},
    State.ENDING: {State.ENDED},
}


def walks(without=()):
    """Yield the attempts, a status, an event and the next status, for many lives."""
    for seed in range(100):
        rng = Random(seed)
        status = started(attempts := rng.choice([1, 2, ATTEMPTS, 9]))
        for _ in range(60):
            events = [e for e in TaskEvent if allows(status, e) and e not in without]
            if not events:
                break
            weights = [
                1 if e in (TaskEvent.CANCEL, TaskEvent.END) else 8 for e in events
            ]
            [event] = rng.choices(events, weights)
            before, status = status, transition(status, event, attempts)
            yield attempts, before, event, status


def test_a_task_takes_exactly_the_documented_edges():
    taken = {}
    for _, before, _, after in walks():
        if after.state is not before.state:
            taken.setdefault(before.state, set()).add(after.state)
    assert taken == EDGES


def test_each_other_event_is_refused():
    for status in {after for *_, after in walks()}:
        refused = [event for event in TaskEvent if not allows(status, event)]
        assert (len(refused) == len(TaskEvent)) == (status.state is State.ENDED)
        for event in refused:
            with pytest.raises(RuntimeError, match="cannot happen"):
                transition(status, event, ATTEMPTS)


def test_at_most_one_attempt_is_open_and_no_count_is_negative():
    for _, before, event, after in walks():
        assert after.unfinished - after.deaths == after.is_open
        assert min(after.attempt, after.crashes, after.deaths, after.failures) >= 0
        if after.is_open and not before.is_open:
            assert event is TaskEvent.OPEN


def test_only_deaths_and_crashes_use_up_attempts():
    for _, _, event, after in walks(without=(TaskEvent.LOAD, TaskEvent.CRASH)):
        assert after.stored_state != GAVE_UP
        assert (after.state is State.ENDED) == (event is TaskEvent.END)


def test_a_bug_neither_uses_up_nor_restores_an_attempt():
    for attempts, before, event, after in walks():
        if event is TaskEvent.STICK:
            ending = before.state is State.ENDING
            assert after.is_paused if ending else after.state is State.STUCK
            resume = TaskEvent.END_PAUSE if ending else TaskEvent.WAKE
            woken = transition(after, resume, attempts)
            assert woken[:5] == before[:5]
            assert not woken.pause(Random(0))


def test_a_task_that_kills_each_host_ends():
    for attempts, first in {(attempts, after) for attempts, *_, after in walks()}:
        status = first
        for _ in range(2 * max(attempts, ATTEMPTS) + 1):
            for event in (TaskEvent.LOAD, TaskEvent.WAKE, TaskEvent.OPEN):
                if allows(status, event):
                    status = transition(status, event, attempts)
        assert status.state is State.ENDED, first


def test_a_reload_refunds_the_open_attempt_and_no_earlier_one():
    deaths = {
        (before.deaths, after.deaths)
        for _, before, event, after in walks()
        if event is TaskEvent.RELOAD and before.is_open
    }
    assert (1, 1) in deaths
    assert all(before == after for before, after in deaths)


DEATH, CRASH = "OPEN LOAD ", "OPEN CRASH RELEASE "


def status_after(story, attempts=ATTEMPTS):
    status = started(attempts)
    for name in story.split():
        status = transition(status, TaskEvent[name], attempts)
    return status


@Promise("only-crashes-use-attempts")
@pytest.mark.parametrize(
    ("story", "stored"),
    [
        # state, attempt, unfinished, crashes, deaths, failures, is_paused
        ("", ("running", 0, 0, 0, 0, 0, False)),
        ("LOAD RELOAD", ("running", 0, 0, 0, 0, 0, False)),
        ("OPEN WITHDRAW", ("running", 0, 0, 0, 0, 0, False)),
        ("OPEN RELEASE OPEN", ("running", 2, 1, 0, 0, 0, False)),
        ("OPEN RELOAD", ("running", 1, 0, 0, 0, 0, False)),
        (DEATH * 2 + "LOAD", ("running", 2, 2, 0, 2, 2, True)),
        (DEATH * 2 + "END_PAUSE", ("running", 2, 2, 0, 2, 2, False)),
        (DEATH * 2 + "OPEN PROGRESS", ("running", 3, 1, 0, 0, 2, False)),
        (DEATH * 2 + "OPEN RECOVER", ("running", 3, 3, 0, 2, 0, False)),
        (CRASH * 2, ("running", 2, 0, 2, 0, 2, True)),
        (CRASH + DEATH + "OPEN PARK", ("parked", 3, 0, 1, 0, 0, False)),
        ("OPEN PARK WAKE OPEN", ("running", 1, 1, 0, 0, 0, False)),
        ("OPEN RELEASE STICK WAKE OPEN", ("running", 2, 1, 0, 0, 1, False)),
        (DEATH * 2 + "STICK", ("parked", 2, 2, 0, 2, 2, False)),
        ("CANCEL", ("cancelled", 1, 0, 0, 0, 0, False)),
        ("CANCEL OPEN WITHDRAW STICK", ("cancelled", 1, 0, 0, 0, 1, True)),
        (CRASH + DEATH + "OPEN CANCEL", ("cancelled", 3, 1, 0, 0, 0, False)),
        (DEATH * 5 + "OPEN", ("gave up", 5, 1, 0, 0, 5, False)),
        (DEATH * 3 + CRASH * 2 + "OPEN", ("gave up", 5, 1, 2, 0, 5, False)),
    ],
)
def test_what_the_next_host_reads_after_a_story(story, stored):
    assert status_after(story)[:8] == (*stored, False)


@pytest.mark.parametrize(
    ("story", "attempts", "left"),
    [
        ("", 1, 5),
        ("", 4, 5),
        ("", 7, 7),
        ("OPEN BEGIN RELEASE ", 2, 2),
        (CRASH, 3, 2),
        ("CANCEL ", 1, 5),
        ("CANCEL ", 7, 7),
        (CRASH + "OPEN RELEASE ", 1, 5),
    ],
)
def test_a_hook_or_a_method_that_has_not_begun_has_at_least_five_attempts(
    story, attempts, left
):
    states = [
        status_after(f"{story}{DEATH * n}OPEN", attempts).stored_state
        for n in (left - 1, left)
    ]
    assert status_after(story, attempts).stored_state == states[0] != states[1]


@pytest.mark.parametrize(
    ("failure", "pauses"),
    [
        (DEATH, [0, 0, 4, 64, 600, 600]),
        (CRASH, [0, 0, 1, 2, 4, 8]),
        ("OPEN PROGRESS LOAD ", [0, 0, 1, 2, 4, 8]),
    ],
)
def test_the_longest_pauses_grow_with_each_failure(failure, pauses):
    unlucky = SimpleNamespace(uniform=max)
    assert [status_after(failure * n, 9).pause(unlucky) for n in range(6)] == pauses
