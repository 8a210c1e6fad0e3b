"""The state of a task, from its record, its steps and the tries on its host."""

import pytest

from clusterkit.sagas.lifecycle import ASK, CUT
from clusterkit.sagas.task_state import LiveRun, seen_steps, state_of
from clusterkit.store.tasks.step_rows import END, NEVER, STUCK, Step, step_id


def row(name, step):
    return step_id(1, name, is_open=step.is_open), step.encode()


FAILING = Step("open", "step", 1, tries=1, retry=9)
GIVEN_UP = Step("cancelled", "child", 1).noted(child=["parcel/p", "ship"])

DONE = row("pay", Step("done", "step", 1))
RETRIED = row("pay", FAILING)
ASLEEP = row("nap", Step("open", "sleep", 1, deadline=9))
HELD = row("book", FAILING._replace(retry=NEVER))
BUG = row(STUCK, Step("open", "task", 1, retry=9))
DAMAGED = "s1+pay", b"?"


def trying(failures):
    return LiveRun("a", 7.0, [("pay", "step", 5.0, failures, 1)])


@pytest.mark.parametrize(
    ("stored", "has_begun", "rows", "run", "state"),
    [
        ("running", False, [], None, "queued"),
        ("running", False, [DONE], None, "queued"),
        ("running", False, [ASLEEP], None, "waiting"),
        ("running", True, [], None, "running"),
        ("running", True, [DAMAGED], None, "running"),
        ("running", True, [ASLEEP], None, "waiting"),
        ("running", True, [ASLEEP], trying(0), "running"),
        ("running", True, [ASLEEP, DONE], trying(0), "waiting"),
        ("running", True, [ASLEEP, RETRIED], None, "retrying"),
        ("running", True, [RETRIED], trying(1), "retrying"),
        ("running", True, [RETRIED, HELD], None, "held"),
        ("parked", False, [], None, "waiting"),
        ("parked", False, [RETRIED], None, "retrying"),
        ("parked", False, [HELD, BUG], None, "stuck"),
        ("cancelled", True, [HELD], trying(0), "cancelled"),
        ("cancelled", False, [BUG], None, "stuck"),
        ("gave up", False, [ASLEEP], None, "gave_up"),
    ],
)
def test_the_state_of_a_task(stored, has_begun, rows, run, state):
    assert state_of(stored, seen_steps(rows, run), has_begun=has_begun) == state


@pytest.mark.parametrize(
    ("stored", "options", "states"),
    [
        (DONE, {}, ["done"]),
        (DAMAGED, {}, ["damaged"]),
        (RETRIED, {"run": trying(1)}, ["running"]),
        (RETRIED, {"run": trying(0)}, ["retrying"]),  # that try has failed since
        (row("a", Step("timed out", "until", 1)), {}, ["timed_out"]),
        (row("a", Step("done", "step", 1).noted(skipped=True)), {}, ["skipped"]),
        (row(END, Step("failed", "end", 1)), {}, []),
        (row("a", GIVEN_UP), {}, []),
        (row("a", GIVEN_UP), {"with_cancelled": True}, ["cancelled"]),
        (row("a", GIVEN_UP), {"undoes": True}, ["waiting"]),
        (row("a", GIVEN_UP.noted(compensates=True, asked=ASK)), {}, ["waiting"]),
        (row("a", GIVEN_UP.noted(compensates=True, asked=CUT)), {}, []),
        (row(STUCK, Step("cancelled", "task", 1)), {"with_cancelled": True}, []),
    ],
)
def test_the_state_of_a_step(stored, options, states):
    assert [step.state for step in seen_steps([stored], **options)] == states
