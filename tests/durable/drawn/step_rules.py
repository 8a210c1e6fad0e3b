"""The rules of stored steps, each with a patch that switches it off, and a written program.

Those that need a timer of the loop, or a loser that goes on, are in
`tests/durable/tasks/test_restart_schedules.py`.
A change of the product may move a program's faults. Then this prints a new seed for it:

    python -m tests.durable.drawn.step_rules [NAME...]
"""

from __future__ import annotations

import sys
from dataclasses import replace
from itertools import count
from math import inf

from clusterkit.durable.answers.statements import ANSWERED
from clusterkit.durable.host import DurableHost
from clusterkit.entities.reminders.clock_watch import ClockWatch
from clusterkit.sagas import stuck, task_record
from clusterkit.sagas.durable_tasks import DurableTasks
from clusterkit.sagas.recovery.takeover import Takeover
from clusterkit.sagas.steps import commits as step_commits, step_try
from clusterkit.sagas.steps.runner import StepRunner
from clusterkit.sagas.steps.stored_steps import StoredSteps
from clusterkit.sagas.waits import step_waits
from clusterkit.sagas.waits.alarms import AlarmScheduler
from clusterkit.sagas.waits.parking import Parking, tasks_of
from clusterkit.store.clock_guard import ClockGuard
from clusterkit.store.tasks.step_rows import DONE, parse_step
from tests.core.casts.world import say
from tests.durable.rules import around, replaces, returns, returns_later

from .programs import Fault, Node, Program, Storm
from .rules import Rule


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


@around(Takeover, "_end")
def stay_on_standby(takeover, _, name):
    del takeover._conflicts[name]


def begin_steps_at_once(patch):
    returns_later(StepRunner, "_begin")(patch)
    returns_later(step_commits.StepCommits, "check")(patch)


def new_step_ids(patch):
    patch.setattr(step_try, "message_id", lambda *_: str(next(numbers)))
    numbers = count()


def saga(*parts, fault=None, seed=0, storm=None, **options):
    """Return a program of one saga, which parks. An odd seed has it on asyncio."""
    options = {"loop": ("trio", "asyncio")[seed % 2], "parks": True} | options
    faults = (fault,) if fault else ()
    return Program(seed, (Node(1, "child", parts),), faults, storm=storm, **options)


def stormy(*parts, fault=None, seed=0, **options):
    storm = Storm(**{"is_harsh": True, "settled": 30} | options)
    return saga(*parts, fault=fault, seed=seed, storm=storm, hosts=3, latency=0.02)


def bad_release(place):
    fault = Fault("bad release", "stored", "step", seconds=8, places=(place,))
    return stormy(STEP, Node(3, "sleep", seconds=8), fault=fault, settled=60)


def wrong_clock(kind, *parts, seed=0):
    return stormy(*parts, fault=Fault(kind, "reached", "2"), seed=seed, settled=100)


STEP, REST = Node(2, "step"), Node(9, "sleep", seconds=6)

AHEAD = wrong_clock(
    "fast_clock", Node(2, "step", seconds=1), Node(3, "sleep", seconds=60)
)

TRIALS = stormy(STEP, seed=1, trials=4, settled=60)

EXPIRY = Node(2, "attempt", (
    Node(3, "group", (
        Node(4, "until", trouble="hangs", timeout=0.5, raises=True), Node(5, "step", seconds=2),
    )),
))  # fmt: skip

RULES = {
    "steps are loaded with the state": Rule(
        returns(StoredSteps, "load"),
        "no_repeat",
        saga(STEP, Node(3, "step", seconds=1), fault=Fault("stop", "acted", "3")),
    ),
    "an alarm wakes a parked task": Rule(
        returns(AlarmScheduler, "expect"), "progress", saga(REST)
    ),
    "a try begins with a check of the revision": Rule(
        returns_later(step_commits.StepCommits, "check"),
        "stale_hosts",
        stormy(Node(3, "update"), STEP, fault=Fault("freeze", "stored", "update")),
    ),
    "a slow check is repeated": Rule(
        replaces(step_commits, "SLOW_CHECK", inf),
        "stale_hosts",
        stormy(Node(3, "update"), STEP, fault=Fault("freeze", "stored", "update")),
    ),
    "a stored failure cancels the other branches before they try": Rule(
        begin_steps_at_once, "closed_blocks", saga(EXPIRY, REST)
    ),
    "an update's commit has its result": Rule(
        store_updates_with_the_next_commit,
        "once",
        stormy(Node(3, "update"), STEP, fault=Fault("kill", "changed")),
    ),
    "a final failure is stored": Rule(
        load_no_failure,
        "no_repeat same_outcome",
        saga(
            Node(2, "attempt", (Node(3, "step", trouble="relents"),)),
            fault=Fault("stop", "began", "2.compensation"),
        ),
    ),
    "the commit of a change unparks": Rule(
        unpark_with_the_next_commit,
        "progress",
        stormy(Node(2, "until", seconds=5), fault=Fault("kill", "signalled")),
    ),
    "the standby ends with its conflict": Rule(
        stay_on_standby, "begins", stormy(STEP, seed=2, trials=4, settled=60)
    ),
    "a deletion removes the tasks that its class lacks": Rule(
        returns_later(DurableHost, "end_unknown_tasks", False), "deleted", TRIALS
    ),
    "a deletion removes the tasks of its class": Rule(
        returns(DurableTasks, "clear"), "deleted", TRIALS
    ),
    "only a steady time sets or ends a deadline": Rule(
        replaces(ClockGuard, "is_steady", True),
        "steady_time",
        wrong_clock("wrong_clock", STEP, Node(3, "sleep", seconds=30)),
    ),
    "a pause from a clock that was ahead is over": Rule(
        replaces(step_waits, "TOLERANCE", inf),
        "progress",
        wrong_clock("wrong_clock", Node(2, "step", seconds=2, trouble="down"), seed=2),
    ),
    "a deadline from a clock that was ahead counts again": Rule(
        returns(step_waits.StepWaits, "_is_postdated", False), "progress", AHEAD
    ),
    "an alarm from a clock that was ahead counts again": Rule(
        returns(ClockWatch, "see"), "progress", AHEAD
    ),
    "a step has one message id": Rule(
        new_step_ids, "books", stormy(Node(2, "step", trouble="loses"))
    ),
    "the hook's commit deletes the steps": Rule(
        replaces(task_record, "id_range", lambda _: ("s", "s")),
        "rows",
        stormy(STEP, settled=3),
    ),
    "a bug makes a saga stuck": Rule(
        returns(stuck, "bug_of"), "outcomes", bad_release("between")
    ),
    "a failing hook costs no attempt": Rule(
        replaces(task_record.TaskRecord, "can_be_stuck", False),
        "once outcomes listed",
        bad_release("hook"),
    ),
    "a stuck task stores its error": Rule(
        returns(StoredSteps, "save_stuck"), "listed", bad_release("between")
    ),
}

if __name__ == "__main__":
    for name in sys.argv[1:] or RULES:
        programs = (replace(RULES[name].seed, seed=seed) for seed in range(40))
        program = next(filter(RULES[name].is_missed, programs), None)
        say(f"{name}: seed {program and program.seed}")
