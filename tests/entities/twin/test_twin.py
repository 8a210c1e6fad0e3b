"""The world draws all that an entity can have, and excuses only what the manual does."""

import ast
import inspect
import math
import re
from dataclasses import replace
from pathlib import Path

import pytest

from clusterkit import DurableEntity, Worker, aio
from tests.entities.twin import excuses, features, program
from tests.entities.twin.judge import PROMISES, differences, violations_of
from tests.entities.twin.schedule import EVENTS, Case, Event, Request, draw
from tests.entities.twin.world import compare, run
from tests.promise_page import PAGE, plain
from tests.promises import Promise, judge

NOT_DRAWN = {
    "caller": "it names a node, so it differs between deployments on purpose",
    "merge": "only a partition leaves two copies",
    "migrate": "only a deploy of another release calls it",
    "monitor": "its target is a named actor, which ends with its node",
    "monitor_node": "it reports the deploy itself",
    "demonitor": "no monitor is drawn",
    "name": "it is the kind and the key",
    "on_call": "it is for a script's `GenServer()`, which has no kind",
    "on_cast": "it is for a script's `GenServer()`, which has no kind",
    "restart": "it does not apply to an entity",
}

CLASSES = {
    base
    for cls in (DurableEntity, Worker, aio.DurableEntity, aio.Worker)
    for base in cls.__mro__
    if base.__module__.startswith("clusterkit")
}

SEEDS = range(1000)

SEATS = Case(
    "stateful",
    ("chain", "equal", "timer"),
    script=tuple(
        Request(at, key, feature, 11)
        for at, feature in [(0, "chain"), (0.5, "timer"), (1, "equal"), (5, "equal")]
        for key in range(3)
    ),
)

SINGLETON = Case(
    "durable", ("beat", "tick"), script=(Request(1, 0, "add"),), always=True
)

TICKS = Case("stateful", ("tick",), script=(Request(0, 0, "add"),), idle=math.inf)


@Promise("deployment-changes-nothing")
@pytest.mark.parametrize(
    "case",
    [
        replace(SEATS, events=(Event(2, "together", 1),)),
        replace(
            SEATS, events=(Event(2, "roll"),), hosts=2, store=None, front="asyncio"
        ),
        replace(SINGLETON, events=(Event(2, "up"),), hosts=2, seeds=False),
    ],
    ids=["the only host restarts", "a rolling restart", "hosts without seeds"],
)
def test_users_notice_only_a_pause(case):
    violations, story = compare(case)
    judge(violations, PROMISES, story)


@Promise("pool-survives-rolling-restart", "pool-call-runs-once")
@pytest.mark.parametrize("front", ["trio", "asyncio"])
def test_a_rolling_restart_fails_no_call_that_waits_for_a_worker(front):
    script = tuple(Request(1.5 + n / 50, 0, "slow") for n in range(16))
    roll = (Event(2, "roll"),)
    case = Case(
        "worker", ("slow",), script, roll, hosts=2, caller="member", front=front
    )
    violations, story = compare(case)
    judge(violations, PROMISES, story)


def public_names():
    return {name for cls in CLASSES for name in vars(cls) if not name.startswith("_")}


def class_keywords():
    """Each is a parameter of a hook, or the hook takes it out of `kwargs`."""
    found = set()
    for hook in (cls.__init_subclass__ for cls in CLASSES):
        parameters = inspect.signature(hook).parameters.values()
        found |= {one.name for one in parameters if one.kind is one.KEYWORD_ONLY}
        found |= set(re.findall(r'kwargs\.pop\("(\w+)"', inspect.getsource(hook)))
    return found


def names_used_by(module):
    """Return what the module's classes define, and what they use of `self`."""
    found = set()
    for node in ast.walk(ast.parse(inspect.getsource(module))):
        match node:
            case ast.Attribute(ast.Name("self"), name):
                found.add(name)
    for _, cls in inspect.getmembers(module, inspect.isclass):
        if cls.__module__ == module.__name__:
            found |= set(vars(cls))
    return found


def test_each_public_name_and_keyword_is_drawn_or_has_its_reason():
    drawn = names_used_by(features) | names_used_by(program)
    for case in map(draw, range(200)):
        drawn |= set(program.keywords_of(case))
    drawn |= set(vars(program.build(TICKS, None)[0].thing))
    assert {"kind", "per_host", "must_exist"} <= class_keywords()
    assert (public_names() | class_keywords()) - drawn == set(NOT_DRAWN)


def test_each_feature_and_event_is_drawn_on_both_loops():
    cases = list(map(draw, SEEDS))
    for front in ("trio", "asyncio"):
        mine = [case for case in cases if case.front == front]
        assert {name for one in mine for name in one.features} == set(features.FEATURES)
        assert {event.what for one in mine for event in one.events} == set(EVENTS)


@pytest.mark.parametrize("name", [name for name in vars(excuses) if name.isupper()])
def test_each_excuse_cites_the_promises_and_is_named_where_it_applies(name):
    assert plain(getattr(excuses, name)) in plain(PAGE.read_text("utf-8"))
    files = Path(excuses.__file__).parent.glob("*.py")
    assert any(f"`{name}`" in file.read_text("utf-8") for file in files)


def test_the_judge_notices_each_change_of_a_good_run():
    calm, seen = run(TICKS, 0), run(TICKS, 0)
    assert violations_of(TICKS, seen) == differences(TICKS, calm, seen) == []
    (added,), ticks = seen.times["main", "add 0"], seen.times["main", "tick"]

    def kinds(name, times):
        good, seen.times["main", name] = seen.times["main", name], times
        found = violations_of(TICKS, seen) + differences(TICKS, calm, seen)
        seen.times["main", name] = good
        return set(dict(found))

    assert kinds("add 0", []) == {"lost", "wrong view"}
    assert kinds("add 0", [added, added]) == {"too often", "wrong view"}
    assert kinds("add 0", [added + 5]) == kinds("add 0", [added - 1]) == {"untimely"}
    assert kinds("tick", [ticks[0] - 7, *ticks[1:]]) == {"gap"}
    assert kinds("tick", sorted(ticks * 2)) == {"wrong rate", "differs", "wrong view"}
