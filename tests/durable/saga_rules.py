"""The rules of stored steps, each with a patch that switches it off; see `rules`.

To see which of 5 seeds fail without a rule:

    python -m tests.durable.saga_rules 5 [NAME...]
"""

from __future__ import annotations

import sys
import time
from dataclasses import replace
from itertools import count
from math import inf

import pytest

from clusterkit.durable.answers.statements import ANSWERED
from clusterkit.durable.host import DurableHost
from clusterkit.entities.reminders.clock_watch import ClockWatch
from clusterkit.sagas import stuck, task_record
from clusterkit.sagas.concurrency.cancelled_steps import CancelledSteps
from clusterkit.sagas.concurrency.step_order import StepOrder
from clusterkit.sagas.durable_tasks import DurableTasks
from clusterkit.sagas.recovery.takeover import Takeover
from clusterkit.sagas.steps import commits as step_commits, step_try
from clusterkit.sagas.steps.runner import StepRunner
from clusterkit.sagas.steps.stored_steps import StoredSteps
from clusterkit.sagas.waits import step_waits
from clusterkit.sagas.waits.alarms import AlarmScheduler
from clusterkit.sagas.waits.parking import Parking, tasks_of
from clusterkit.sagas.waits.volatile_state import VolatileState
from clusterkit.store.clock_guard import ClockGuard
from clusterkit.store.tasks.step_rows import DONE, parse_step

from . import saga_world
from .rules import Rule, around, replaces, returns, returns_later


class SagaRule(Rule):
    """A rule that the sagas notice. Its mix has the commits that faults are aimed at."""

    def play(self, seed):
        usual = {"sagas": 1, "seconds": 0, "tempo": 0.2, "settled": 15}
        schedule = saga_world.Schedule(
            seed,
            tuple(self.faults.split()),
            tuple(self.mix.split()),
            on_asyncio=seed % 2 == 1,
            is_harsh=True,
        )
        schedule = replace(schedule, **usual | self.options)
        violations, _, story = saga_world.play(schedule)
        return violations, story


@around(StoredSteps, "take_rows")
def store_updates_with_the_next_commit(steps, take_rows, removed):
    rows, earlier = take_rows(steps, removed), vars(steps).get("late", [])
    steps.late = [row for row in rows[ANSWERED] if parse_step(row[2]).verb == "update"]
    rows[ANSWERED] = earlier + [row for row in rows[ANSWERED] if row not in steps.late]
    return rows


@around(StoredSteps, "load")
def load_no_failure(steps, load, records, rows):
    kept = [
        row for row in rows if (s := parse_step(row[1])).is_open or s.status == DONE
    ]
    load(steps, records, kept)


@around(Parking, "unpark")
def unpark_with_the_next_commit(parking, unpark, turn, record):
    queue_turn = tasks_of(turn.activation).queue_turn
    turn.after_commit(
        lambda: queue_turn(lambda _, later: unpark(parking, later, record))
    )


@around(DurableTasks, "close")
def park_at_each_stop(tasks, close, reason):
    with pytest.MonkeyPatch.context() as patch:  # a gap stands for work without a timer
        returns(VolatileState, "has_timer", False)(patch)
        tasks.parking.select()
    return close(tasks, reason)


@around(Takeover, "_end")
def stay_on_standby(takeover, _, name):
    del takeover._conflicts[name]


def begin_steps_at_once(patch):
    returns_later(StepRunner, "_begin")(patch)
    returns_later(step_commits.StepCommits, "check")(patch)


def new_step_ids(patch):
    patch.setattr(step_try, "message_id", lambda *_: str(next(numbers)))
    numbers = count()


def saga(seconds, /, **plan):
    """Return the options for faults during some seconds, and for sagas with these fields."""
    return {"seconds": seconds, "plan": {"timeout": None, **plan}}


def bug(place, **options):
    """Return the options for one bad release, which a saga meets."""
    usual = {"marks": ("saga",), "bugs": (place,), "settled": 200}
    return saga(0.01, rest=8) | usual | options


TRIALS = saga(25) | {"trials": 4, "tempo": 5, "settled": 60}

AHEAD = saga(0.01, seconds=1, rest=60) | {"settled": 200}

RULES = {
    "steps are loaded with the state": SagaRule(
        returns(StoredSteps, "load"), "repeat", options=saga(0, rest=4)
    ),
    "an alarm wakes a parked task": SagaRule(
        returns(AlarmScheduler, "expect"), "progress", options=saga(0, rest=5)
    ),
    "a try begins with a check of the revision": SagaRule(
        returns_later(step_commits.StepCommits, "check"),
        "repeat",
        "freeze",
        "updates",
        saga(0.5),
    ),
    "a slow check is repeated": SagaRule(
        replaces(step_commits, "SLOW_CHECK", inf),
        "repeat",
        "freeze",
        "updates",
        saga(0.5),
    ),
    "a stored failure cancels the other branches before they try": SagaRule(
        begin_steps_at_once,
        "resumes",
        options=saga(0, seconds=1.5, timeout=0.5, action="", rest=4) | {"settled": 30},
    ),
    "an update's commit has its result": SagaRule(
        store_updates_with_the_next_commit, "once", "kill", "states", saga(1)
    ),
    "a final failure is stored": SagaRule(
        load_no_failure, "resumes", options=saga(0, refusing="charge", rest=4)
    ),
    "a move parks no task": SagaRule(
        park_at_each_stop,
        "progress",
        "move",
        options=saga(3, gap=1.8) | {"sagas": 6, "tempo": 1},
    ),
    "the commit of a change unparks": SagaRule(
        unpark_with_the_next_commit, "progress", "kill", "signals", saga(1, delay=5)
    ),
    "the standby ends with its conflict": SagaRule(
        stay_on_standby, "begins", options=TRIALS
    ),
    "a deletion removes the tasks that its class lacks": SagaRule(
        returns_later(DurableHost, "end_unknown_tasks", False),
        "deleted",
        options=TRIALS,
    ),
    "a deletion removes the tasks of its class": SagaRule(
        returns(DurableTasks, "clear"), "deleted", options=TRIALS
    ),
    "only a steady time sets or ends a deadline": SagaRule(
        replaces(ClockGuard, "is_steady", True),
        "early",
        "wrong_clock",
        options=saga(1, rest=90) | {"settled": 150},
    ),
    "a pause from a clock that was ahead is over": SagaRule(
        replaces(step_waits, "TOLERANCE", inf),
        "progress",
        "wrong_clock",
        options=saga(1, failing="charge", failures=5) | {"settled": 90},
    ),
    "a deadline from a clock that was ahead counts again": SagaRule(
        returns(step_waits.StepWaits, "_is_ahead", False),
        "progress",
        "fast_clock",
        options=AHEAD,
    ),
    "an alarm from a clock that was ahead counts again": SagaRule(
        returns(ClockWatch, "see"), "progress", "fast_clock", options=AHEAD
    ),
    "a step has one message id": SagaRule(
        new_step_ids, "once", options=saga(0, failing="charge", failures=1)
    ),
    "the hook's commit deletes the steps": SagaRule(
        replaces(task_record, "id_range", lambda _: ("s", "s")), "rows", options=saga(0)
    ),
    "a bug makes a saga stuck": SagaRule(
        returns(stuck, "bug_of"), "outcome", "bad_deploy", options=bug("end")
    ),
    "a failing hook costs no attempt": SagaRule(
        replaces(task_record.TaskRecord, "can_be_stuck", False),
        "once outcome",
        "bad_deploy",
        options=bug("hook"),
    ),
    "a stuck task stores its error": SagaRule(
        returns(StoredSteps, "save_stuck"),
        "listed",
        "bad_deploy",
        options=bug("end", rolls_back_late=True),
    ),
    "outcomes return in their stored order": SagaRule(
        returns_later(StepOrder, "wait"),
        "verdict",
        options=saga(0, races=True, gathers=True, gap=0.5, rest=4),
    ),
    "a cancelled step stays cancelled": SagaRule(
        returns(CancelledSteps, "add"), "verdict", options=saga(0, patience=1, rest=4)
    ),
    "a task with a timer is not parked": SagaRule(
        returns(VolatileState, "has_timer", False),
        "verdict",
        options=saga(0, patience=5, rest=8) | {"settled": 40},
    ),
}


if __name__ == "__main__":
    for name in sys.argv[2:] or RULES:
        began = time.process_time()
        missed = [s for s in range(int(sys.argv[1])) if RULES[name].is_missed(s)]
        print(f"{name}: {missed} in {time.process_time() - began:.1f} s", flush=True)  # noqa: T201
