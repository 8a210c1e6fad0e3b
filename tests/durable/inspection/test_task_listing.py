"""What operators see of given rows of tasks, steps and outcomes."""

from contextlib import closing
from functools import partial
from itertools import product

import pytest

from clusterkit.clock import SECOND
from clusterkit.errors import ConfigError
from clusterkit.inspection.tasks import listing, outcomes
from clusterkit.inspection.tasks.live import LiveTasks
from clusterkit.inspection.tasks.queries import TaskFilter, count_failing
from clusterkit.inspection.tasks.repair import batch_in, select_named
from clusterkit.inspection.tasks.views import with_run
from clusterkit.sagas.task_state import LiveRun
from clusterkit.store.setup.preparation import prepare, prepare_addition
from clusterkit.store.setup.schema import ADDITIONS
from clusterkit.store.tasks.record_rows import Parent
from clusterkit.store.tasks.step_rows import STUCK, Step
from tests.store.limits.queues import in_memory, transaction_of

from .task_rows import (
    CANCELLED,
    DONE,
    HELD,
    RETRYING,
    WAITING,
    add_outcome,
    add_step,
    add_task,
)

START, EVERY, ENTITY = ("", "", 0), TaskFilter(None, None), TaskFilter("order", "k")
URL, HIDDEN_URL = "ftp://ann:secret@a", "ftp://ann:**********@a"
BARE_STEP = {
    "name": "pay",
    "failures": 0,
    "diverged": False,
    **dict.fromkeys(("verb", "began", "seconds", "deadline", "next_try", "age")),
    **dict.fromkeys(("error", "earlier_error", "at", "waits_for", "child")),
}


@pytest.fixture
def connection():
    with closing(in_memory()) as connection:
        yield connection


@pytest.fixture
def store(connection):
    prepare(transaction := transaction_of(connection), "test")
    for addition in ADDITIONS:
        prepare_addition(addition, transaction, "test")
    return transaction


def second(number):
    return f"1970-01-01T00:00:{number:02}+00:00"


def series(step, names):
    """Return steps that have begun in the order of their names."""
    return {str(name): step._replace(began=n) for n, name in enumerate(names, 1)}


def trying(*names, failures=1):
    tries = [(name, "step", 5.0 - n, failures, SECOND) for n, name in enumerate(names)]
    return LiveRun("a", 7.0, tries)


def listed(store):
    return listing.select(EVERY, START, 100, str.upper, store)


def shown(store, run=None):
    return listing.steps_of({1: run}, "order", "k", str.upper, store)[0]


def timeline(store, run=None):
    return listing.timeline_of(ENTITY, None, {1: run}, str.upper, store)


def names(steps):
    return [step["name"] for step in steps]


def places(tasks):
    return [(task["kind"], task["key"], task["id"]) for task in tasks]


def test_only_a_child_has_a_parent(store):
    add_task(store, 1, name="work/steps", task_key='["cart/c",4,"x"]')
    add_task(store, 2, name="work/child/steps", task_key=Parent("cart/c", 4, URL).key)
    plain, child = listed(store)
    assert plain == {
        "kind": "order",
        "key": "k",
        "id": 1,
        "name": "work",
        "task_key": '["cart/c",4,"x"]',
        "state": "running",
        "parked": False,
        "asked": False,
        "attempt": 3,
        **dict.fromkeys(("node", "age", "running", "step")),
    }
    assert child == plain | {
        "id": 2,
        "task_key": f'["cart/c",4,"{HIDDEN_URL}"]',
        "parent": {"entity": "cart/c", "task": 4, "step": HIDDEN_URL},
    }


@pytest.mark.parametrize(
    ("stored", "steps", "expected"),
    [
        ("running", {"a": DONE, "b": CANCELLED}, ("running", False, None)),
        ("running", series(WAITING, "ba"), ("waiting", False, "b")),
        ("parked", {"a": WAITING}, ("waiting", True, "a")),
        ("parked", {"a": WAITING, "b": RETRYING}, ("retrying", True, "b")),
        ("running", {"a": RETRYING, "b": HELD}, ("held", False, "b")),
        ("parked", {"!": HELD, STUCK: RETRYING}, ("stuck", True, "(stuck)")),
        ("cancelled", {"a": RETRYING}, ("cancelled", False, "a")),
        ("cancelled", {STUCK: HELD}, ("stuck", False, "(stuck)")),
        ("gave up", {}, ("gave_up", False, None)),
        # Without an open step it has woken, unless that step may be beyond the page.
        ("parked", series(CANCELLED, range(19)), ("running", False, None)),
        ("parked", series(CANCELLED, range(20)), ("waiting", True, None)),
    ],
)
def test_the_most_urgent_step_gives_a_task_its_state(store, stored, steps, expected):
    add_task(store, 1, steps, state=stored)
    [task] = listed(store)
    step = task["step"] and task["step"]["name"]
    assert (task["state"], task["parked"], step) == expected


def test_a_task_names_its_four_oldest_failing_steps(store):
    add_task(store, 1, series(RETRYING, "edcba"))
    add_task(store, 2, {"a": RETRYING, "b": WAITING})
    many, one = listed(store)
    assert names([many["step"], *many["also_failing"]]) == [*"edcb"]
    assert "also_failing" not in one


OPEN = {"deadline": second(8), "waits_for": HIDDEN_URL}
ERROR, EARLIER = {"error": "OSError: GONE"}, {"earlier_error": "OSError: GONE"}
ENDED = {"seconds": 1.235}


@pytest.mark.parametrize(
    ("status", "retry", "state", "fields"),
    [
        ("open", 0, "waiting", OPEN | EARLIER),
        ("open", 9 * SECOND, "retrying", OPEN | ERROR | {"next_try": second(9)}),
        ("open", HELD.retry, "held", OPEN | ERROR | {"needs_decision": True}),
        ("done", 9 * SECOND, "done", ENDED | ERROR | EARLIER),
        ("timed out", 0, "timed_out", ENDED | ERROR | EARLIER),
        ("failed", 0, "failed", ENDED | ERROR),
        ("cancelled", 9 * SECOND, "cancelled", ENDED | ERROR),
    ],
)
def test_the_fields_of_a_step_in_each_state(store, status, retry, state, fields):
    step = Step(status, "child", 2 * SECOND, 1_234_567, 2, 8 * SECOND, retry)
    step = step._replace(error_type="OSError", error_message="gone", result=b"42")
    step = step.noted(at="a.py:7", waits_for=URL, child=["mail/m", "send"])
    add_task(store, 1, {"pay": step.noted(diverged="", failed=[250, 1000])})
    assert timeline(store)["steps"] == [
        BARE_STEP
        | {"verb": "child", "state": state, "began": second(2), "failures": 2}
        | {"at": "a.py:7", "diverged": True}
        | {"child": {"entity": "mail/m", "name": "send"}}
        | {"start": 2, "failed_at": [2.25, 3]}
        | {"end": None if status == "open" else pytest.approx(3.234567)}
        | fields
    ]


@pytest.mark.parametrize(("step", "seconds"), [(WAITING, None), (DONE, 0)])
def test_a_damaged_step_comes_first_and_has_no_times(store, step, seconds):
    add_task(store, 1, {"pay": step})
    store.execute("update ck_answer set data = x'3f'")
    add_step(store, 1, "early", DONE._replace(began=1))
    times = {"seconds": seconds, "start": None, "end": None, "failed_at": []}
    assert timeline(store)["steps"][0] == BARE_STEP | {"state": "damaged"} | times


def test_a_deadline_beyond_the_calendar_is_left_out(store):
    for id_, deadline in enumerate((2**58, 2**62, 2**90), 1):
        add_task(store, id_, {"nap": WAITING._replace(deadline=deadline)})
    assert [task["step"]["deadline"] for task in listed(store)] == [None] * 3


def test_only_a_timeline_has_cancelled_steps_but_no_past_bug(store):
    add_task(store, 1, {"a": DONE, "b": CANCELLED, STUCK: CANCELLED})
    assert names(timeline(store)["steps"]) == ["a", "b"]
    assert names(shown(store)[0]["steps"]) == ["a"]


def test_the_open_row_of_a_step_counts_unless_it_is_cancelled(store):
    add_task(store, 1, dict.fromkeys("abc", DONE))
    for name, step in {"a": WAITING, "b": RETRYING, "c": CANCELLED}.items():
        add_step(store, 1, name, step)
    states = [step["state"] for step in timeline(store)["steps"]]
    assert states == ["waiting", "retrying", "done"]


def test_a_cut_keeps_failing_then_long_running_then_waiting_then_late_steps(
    store, monkeypatch
):
    steps = {"fails": RETRYING, "waits": WAITING._replace(began=4)}
    add_task(store, 1, steps | {"early": DONE._replace(began=5), "late": DONE})
    ages = {"long": 0.5, "new": 0.0}
    run = LiveRun("a", 1, [(name, "step", age, 0, 2) for name, age in ages.items()])
    ranked = "fails", "long", "new", "waits", "late", "early"
    by_start = "long", "new", "waits", "early", "fails", "late"
    for most in range(1, 7):
        monkeypatch.setattr(listing, "MAX_ROWS", most)
        [task] = shown(store, run)
        assert names(task["steps"]) == [n for n in by_start if n in ranked[:most]]
        assert task["more"] == 6 - most


@pytest.mark.parametrize(("count", "more"), [(3, False), (4, True)])
def test_a_timeline_says_whether_it_is_cut(store, monkeypatch, count, more):
    monkeypatch.setattr(listing, "MAX_STEPS", 3)
    add_task(store, 1, series(DONE, range(count)))
    assert (len(timeline(store)["steps"]), timeline(store)["more"]) == (3, more)


def test_a_view_reads_two_rows_for_each_step_that_it_may_show(store, monkeypatch):
    monkeypatch.setattr(listing, "MAX_STEPS", 3)
    add_task(store, 1, series(DONE, "abcdefg"))
    assert names(shown(store)[0]["steps"]) == [*"abcdef"]
    assert names(timeline(store)["steps"]) == [*"def"]


def test_after_too_many_steps_further_tasks_show_only_open_ones(store, monkeypatch):
    monkeypatch.setattr(listing, "MAX_STEPS", 3)
    both = {"a": DONE, "b": WAITING}
    for id_, steps in enumerate((both, {}, {"a": DONE}, both, {"a": DONE}), 1):
        add_task(store, id_, steps)
    tasks, count = listing.steps_of({}, "order", "k", str, store)
    assert [(t["id"], names(t["steps"]), t["more"]) for t in tasks] == [
        (1, ["a", "b"], 0),
        (3, ["a"], 0),
        (4, ["b"], None),
        (5, [], None),
    ]
    assert count == 5


@pytest.mark.parametrize(
    ("failures", "state"), [(0, "retrying"), (1, "running"), (2, "running")]
)
def test_a_try_runs_until_its_failure_is_stored(store, failures, state):
    add_task(store, 1, {"pay": RETRYING, "rest": WAITING})
    [task] = shown(store, trying("pay", failures=failures))
    assert (task["state"], task["steps"][0]["state"]) == ("retrying", state)


@pytest.mark.parametrize("retry", [0, SECOND])
def test_a_new_try_ends_the_wait_of_its_step_but_not_the_failure(store, retry):
    add_task(store, 1, {URL: RETRYING._replace(retry=retry).noted(waits_for="smtp")})
    step = BARE_STEP | {"name": HIDDEN_URL, "verb": "step", "began": second(1)}
    step |= {"state": "running", "failures": 1, "age": 5}
    step |= {"earlier_error": "OSError: NO ROUTE"}
    [task] = listed(store)
    failing = step | {
        "state": "retrying",
        "error": "OSError: NO ROUTE",
        "earlier_error": None,
    }
    live = {
        "state": "retrying",
        "node": "a",
        "age": 7,
        "step": failing,
        "running": step,
    }
    assert with_run(task, trying(URL, "other")) == task | live
    assert shown(store, trying(URL))[0]["steps"] == [step]


@pytest.mark.parametrize("tried", ["", "a", "b", "cab"])
def test_tries_do_not_change_the_failing_steps_of_a_task(store, tried):
    add_task(store, 1, series(RETRYING, "abc"))
    task = with_run(listed(store)[0], trying(*tried))
    assert task["state"] == "retrying"
    assert names([task["step"], *task.get("also_failing", ())]) == [*"abc"]


@pytest.mark.parametrize(
    ("stored", "tried", "expected"),
    [
        ("running", "x", ("running", "a")),
        ("running", "", ("waiting", "a")),
        ("cancelled", "x", ("cancelled", "a")),
        ("parked", "x", ("waiting", None)),
    ],
)
def test_only_a_try_of_an_active_task_makes_it_running(store, stored, tried, expected):
    add_task(store, 1, {"rest": WAITING}, state=stored)
    task = with_run(listed(store)[0], trying(*tried))
    assert (task["state"], task["node"]) == expected


def test_a_page_has_the_matching_rows_after_any_cursor(store):
    rows = [*product("ab", "kl", (1, 2))]
    for kind, key, id_ in rows:
        add_task(store, id_, series(RETRYING, "xy"), kind=kind, key=key)
        add_outcome(store, id_, kind=kind, key=key)
    prefixes = {row[:size] for row in rows for size in range(4)}
    for prefix, last in product(prefixes, [START, *rows]):
        expected = [r for r in rows if r[: len(prefix)] == prefix and r > last][:3]
        which = TaskFilter(*(*prefix, None, None, None)[:3])
        for select, only_failed in (
            (listing.select, False),
            (listing.select, True),
            (partial(outcomes.select_failed, 1), True),
        ):
            page = select(which._replace(only_failed=only_failed), last, 3, str, store)
            assert places(page) == expected, (which, last)


def test_failing_tasks_count_once_and_up_to_a_bound(store):
    for id_, step in enumerate((RETRYING, WAITING, HELD, CANCELLED), 1):
        add_task(store, id_, series(step, "ab"))
    add_task(store, 1, {"a": RETRYING}, kind="other")
    assert [count_failing("order", n, store) for n in (1, 2, 9)] == [1, 2, 2]


def test_a_store_without_the_tables_has_nothing(store):
    for table in "task", "task_outcome":
        store.execute(f"drop table ck_{table}")
    assert listed(store) == outcomes.select_failed(1, EVERY, START, 9, str, store) == []
    assert listing.steps_of({}, "order", "k", str, store) == ([], 0)
    assert outcomes.outcomes_of(1, "order", "k", str, store) == ([], 0)


def test_the_fields_of_an_outcome(store):
    steps = [["pay", "done", "step", SECOND, 2 * SECOND, {"at": "a.py:7"}]]
    error = {"error_type": "OSError", "error_message": "gone"}
    add_outcome(store, 1, steps, task_key=Parent("cart/c", 4, URL).key, **error)
    [outcome] = outcomes.select_failed(1, EVERY, START, 9, str.upper, store)
    assert outcome == {
        "kind": "order",
        "key": "k",
        "id": 1,
        "name": "work",
        "task_key": f'["cart/c",4,"{HIDDEN_URL}"]',
        "outcome": "failed",
        "at": second(1),
        "error": "OSError: GONE",
        "parent": {"entity": "cart/c", "task": 4, "step": HIDDEN_URL},
    }
    step = BARE_STEP | {"verb": "step", "state": "done", "began": second(1)}
    step |= {"seconds": 2, "at": "a.py:7"}
    found = outcomes.outcomes_of(1, "order", "k", str.upper, store)
    assert found == ([outcome | {"steps": [step]}], 1)
    step |= {"start": 1, "end": 3, "failed_at": []}
    found = outcomes.ended_timeline(1, ENTITY, None, str.upper, store)
    assert found == outcome | {"steps": [step], "more": False}
    live = LiveTasks({("order", "k", 1): trying("pay")}, [], {"order/k": "KeyError"})
    assert live.apply(outcome) == outcome


def test_an_entity_shows_failed_outcomes_and_then_the_latest(store):
    for id_ in range(1, 23):
        add_outcome(store, id_, at=id_, outcome="failed" if id_ == 1 else "done")
    add_outcome(store, 23, expires=0)
    found, count = outcomes.outcomes_of(1, "order", "k", str, store)
    assert ([each["id"] for each in found], count) == ([1, *range(22, 3, -1)], 22)


def test_the_timeline_of_an_ended_child_may_lack_steps_if_it_has_fifty(store):
    parents = {count: Parent("cart/c", 4, f"part {count}") for count in (49, 50)}
    for count, parent in parents.items():
        add_outcome(store, count, [["a", *DONE.header]] * count, task_key=parent.key)
    found = [
        outcomes.ended_timeline(1, ENTITY, p, str, store) for p in parents.values()
    ]
    assert [(each["id"], each["more"]) for each in found] == [(49, False), (50, True)]


def test_a_batch_has_up_to_fifty_ids_that_a_store_can_hold():
    ids = [*range(1, 50), 2**63 - 1]
    for among in ENTITY, TaskFilter("order", None):
        batch = batch_in([["k", id_] for id_ in ids], among)
        assert batch == [TaskFilter("order", "k", id_) for id_ in ids]
    for wrong in [["k", 0]], [["k", 2**63]], [["l", 1]], [["k", 1]] * 51, "", {}:
        with pytest.raises(ConfigError, match="up to 50 keys and ids"):
            batch_in(wrong, ENTITY)


@pytest.mark.parametrize(
    ("ids", "found", "queries"),
    [([], [], 0), ([3], [3], 1), ([2, 3, 4], [2, 3, 4], 1), ([4, 9, 1], [4, 1], 3)],
)
def test_neighbours_in_a_batch_share_a_query(store, connection, ids, found, queries):
    for key, id_ in product("ak", range(1, 6)):
        add_task(store, id_, key=key)
    connection.set_trace_callback((statements := []).append)
    tasks = select_named(None, [ENTITY._replace(id=id_) for id_ in ids], str, store)
    assert places(tasks) == [("order", "k", id_) for id_ in found]
    assert sum("end from ck_task" in text for text in statements) == queries


@pytest.mark.parametrize(
    ("error", "state"),
    [(("HostDied", "in each attempt"), "stuck"), (("KeyError", "HostDied"), "running")],
)
def test_only_deaths_keep_a_task_stuck_during_a_try(store, error, state):
    stuck = RETRYING._replace(verb="task", error_type=error[0], error_message=error[1])
    add_task(store, 1, {STUCK: stuck})
    [task] = listing.select(EVERY, START, 9, str, store)
    assert with_run(task, trying("x"))["state"] == state
