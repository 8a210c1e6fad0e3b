"""The laws of a task's life, on random walks through `transition`."""

from random import Random

import pytest

from clusterkit.actors.tasks.methods import ATTEMPTS
from clusterkit.entities.durable.tasks.lifecycle import (
    GAVE_UP,
    Event,
    State,
    allows,
    started,
    transition,
)

EDGES = {
    State.READY: {State.RUNNING, State.STUCK, State.ENDING, State.ENDED},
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
            events = [e for e in Event if allows(status, e) and e not in without]
            if not events:
                break
            weights = [1 if e in (Event.CANCEL, Event.END) else 8 for e in events]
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
        refused = [event for event in Event if not allows(status, event)]
        assert (len(refused) == len(Event)) == (status.state is State.ENDED)
        for event in refused:
            with pytest.raises(RuntimeError, match="cannot happen"):
                transition(status, event, ATTEMPTS)


def test_at_most_one_attempt_is_open_and_no_count_is_negative():
    for _, before, event, after in walks():
        assert after.unfinished - after.deaths == after.is_open
        assert min(after.attempt, after.crashes, after.deaths, after.failures) >= 0
        if after.is_open and not before.is_open:
            assert event is Event.OPEN


def test_only_deaths_and_crashes_use_up_attempts():
    for _, _, event, after in walks(without=(Event.LOAD, Event.CRASH)):
        assert after.stored_state != GAVE_UP
        assert (after.state is State.ENDED) == (event is Event.END)


def test_a_bug_neither_uses_up_nor_restores_an_attempt():
    for attempts, before, event, after in walks():
        if event is Event.STICK:
            ending = before.state is State.ENDING
            assert after.is_paused if ending else after.state is State.STUCK
            resume = Event.END_PAUSE if ending else Event.WAKE
            woken = transition(after, resume, attempts)
            assert woken[:5] == before[:5]
            assert not woken.pause(Random(0))


def test_a_task_that_kills_each_host_ends():
    for attempts, first in {(attempts, after) for attempts, *_, after in walks()}:
        status = first
        for _ in range(2 * max(attempts, ATTEMPTS) + 1):
            for event in (Event.LOAD, Event.WAKE, Event.OPEN):
                if allows(status, event):
                    status = transition(status, event, attempts)
        assert status.state is State.ENDED, first


def test_a_reload_refunds_the_open_attempt_and_no_earlier_one():
    deaths = {
        (before.deaths, after.deaths)
        for _, before, event, after in walks()
        if event is Event.RELOAD and before.is_open
    }
    assert (1, 1) in deaths
    assert all(before == after for before, after in deaths)
