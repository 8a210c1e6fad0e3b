"""The entries of the option `schedule` as people type them, and what the checks say."""

from datetime import UTC, time, timedelta
from decimal import Decimal
from http import HTTPStatus
from math import nan
from zoneinfo import ZoneInfo

import pytest

from tests.fronts.django_app.projects import API, BACKEND, tasks_with

ENTRY = {"task": "shop.jobs.echo", "every": "06:00", "queue_name": "default"}
MORE_TASKS = f"""
from functools import wraps
from {API} import task

@task(priority=5)
def urgent(): ...

def with_order(function):
    @wraps(function)
    def wrapper():
        return function(1)
    return wrapper

@task
@with_order
def wrapped(order): ...
"""


def scheduled(schedule):
    return tasks_with(["default", "mail"], OPTIONS={"schedule": schedule})


def entry(**changes):
    return scheduled({"report": ENTRY | changes})


MISTAKES = {
    "no schedule": (scheduled(None), "schedule must be a dict"),
    "list of entries": (scheduled([ENTRY]), "schedule must be a dict"),
    "entry without a name": (scheduled(ENTRY), "must be a dict"),
    "comma after an entry": (scheduled({"report": (ENTRY,)}), "must be a dict"),
    "empty entry": (scheduled({"report": {}}), "'task' and 'every' and 'queue_name'"),
    "number as name": (scheduled({1: ENTRY}), "must be text"),
    "empty name": (scheduled({"": ENTRY}), "must not be empty"),
    "long name": (scheduled({"x" * 5000: ENTRY}), "bytes"),
    "celery's schedule": (entry(schedule=30), "'schedule'; there are task, every"),
    "celery's options": (entry(options={"queue": "mail"}), "queue_name"),
    "queue": (entry(queue="mail"), "queue_name"),
    "timezone": (entry(timezone="UTC"), "zone"),
    "upper case": (entry(ARGS=[]), "args"),
    "colon in the path": (entry(task="shop.jobs:echo"), "dotted path"),
    "blank in the path": (entry(task="shop.jobs.echo "), "dotted path"),
    "function as task": (entry(task=len), "dotted path"),
    "unknown queue": (entry(queue_name="Mail"), "QUEUES lacks 'Mail'"),
    "list of queues": (entry(queue_name=["mail"]), "QUEUES lacks ['mail']"),
    "no times": (entry(every=None), "needs 'every'"),
    "every zero": (entry(every=0), "every must be"),
    "every true": (entry(every=True), "every must be"),
    "every nan": (entry(every=nan), "every must be"),
    "list of times": (entry(every=["06:00", "18:00"]), "every must be"),
    "seconds as text": (entry(every="300"), "give an interval as a number"),
    "twelve hours": (entry(every="6 pm"), "time of day"),
    "hour 24": (entry(every="24:00"), "time of day"),
    "six fields": (entry(every="0 0 6 * * *"), "6 fields"),
    "never": (entry(every="0 0 31 2 *"), "every='0 0 31 2 *'"),
    "both kinds of day": (entry(every="0 9 1-7 * mon"), '"0 9 * * mon#1"'),
    "all days of the week": (entry(every="0 9 1 * 0-6"), "both days of the month and"),
    "unknown zone": (entry(zone="Berlin"), "'Berlin' is unknown"),
    "offset as zone": (entry(zone=2), "zone 2 is unknown"),
    "zone of an interval": (entry(every=60, zone="UTC"), "zone needs a time of day"),
    "two zones": (entry(every=time(6, tzinfo=UTC), zone="UTC"), "has a zone already"),
    "text as args": (entry(args="eu"), "args must be a list, not 'eu'"),
    "dict as args": (entry(args={"a": 1}), "args must be a list"),
    "no args": (entry(args=None), "args must be a list"),
    "list as kwargs": (entry(kwargs=["eu"]), "kwargs must be a dict"),
    "number as keyword": (entry(kwargs={1: 2}), "kwargs must be a dict of names"),
    "decimal": (entry(args=[Decimal(1)]), "Decimal"),
    "timedelta in kwargs": (entry(kwargs={"age": timedelta(1)}), "must be JSON"),
    "priority as text": (entry(priority="5"), "an integer from -100 to 100, not '5'"),
    "high priority": (entry(priority=101), "priority"),
    "priority true": (entry(priority=True), "priority"),
    "priority fraction": (entry(priority=0.5), "priority"),
    "one name in two backends": (
        entry() | {"other": entry()["default"]},
        "another backend has 'report'",
    ),
}
USUAL_FORMS = {
    "empty": scheduled({}),
    "names": scheduled(dict.fromkeys(["Sync EU", "a/b", "größe", "50%:'"], ENTRY)),
    "seconds": entry(every=0.5),
    "timedelta": entry(every=timedelta(hours=1)),
    "short time": entry(every="6:00"),
    "time": entry(every=time(6)),
    "time with a zone": entry(every=time(6, tzinfo=ZoneInfo("Europe/Oslo"))),
    "blanks and upper case": entry(every=" 0  6 * *\tMON-FRI\n"),
    "first monday": entry(every="0 9 * * mon#1"),
    "days on which cron and celery agree": entry(every="0 9 */2 * mon"),
    "question mark": entry(every="0 9 ? * mon"),
    "nickname": entry(every="@Daily"),
    "zone": entry(zone=ZoneInfo("Europe/Oslo")),
    "tuple": entry(args=("eu", (1, 2)), kwargs={"to": None}),
    "nan, as for enqueue": entry(args=[nan]),
    "lowest priority": entry(priority=-100),
    "enum as priority": entry(priority=HTTPStatus.CONTINUE),
    "context": entry(task="shop.jobs.flaky", args=[1]),
    "decorator": entry(task="shop.more.wrapped"),
    "own priority": entry(task="shop.more.urgent", priority=5),
    "priority 0 on purpose": entry(task="shop.more.urgent", priority=0),
    "two backends": entry()
    | {"other": {"BACKEND": BACKEND, "OPTIONS": {"schedule": {"other": ENTRY}}}},
}
DOUBTS = {
    "no module": (entry(task="gone.report"), "no task gone.report"),
    "no function": (entry(task="shop.jobs.gone"), "no task shop.jobs.gone"),
    "only a name": (entry(task="echo"), "no task echo"),
    "no task": (entry(task="shop.jobs.plain"), "is not a @task"),
    "broken module": (entry(task="shop.broken.report"), "ZeroDivisionError"),
    "missing argument": (entry(task="shop.jobs.mail"), "'name'"),
    "extra argument": (entry(task="shop.jobs.describe", args=[1]), "too many"),
    "unknown keyword": (entry(task="shop.jobs.chain", kwargs={"to": 1}), "'to'"),
    "ignored priority": (entry(task="shop.more.urgent"), "add 'priority': 5"),
}


@pytest.fixture(scope="module")
def problems(idle):
    idle.write("shop/more.py", MORE_TASKS)
    idle.write("shop/broken.py", "1 / 0")
    idle.module("importlib").invalidate_caches()
    for name in "shop.jobs", "shop.more":
        idle.module(name)
    return idle.module("shop.support").problems


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_check_names_a_mistake_in_an_entry(problems, mistake):
    tasks, words = MISTAKES[mistake]
    (message,) = problems(TASKS=tasks)
    assert message.startswith("clusterkit.E002: TASKS[")
    assert words in message


def test_a_check_asks_for_the_path_in_place_of_a_task(idle, problems):
    (message,) = problems(TASKS=entry(task=idle.jobs.echo))
    assert "schedule 'report': task must be a dotted path" in message


@pytest.mark.parametrize("form", USUAL_FORMS)
def test_the_checks_accept_each_usual_form_of_an_entry(problems, form):
    assert problems(TASKS=USUAL_FORMS[form]) == []


@pytest.mark.parametrize("doubt", DOUBTS)
def test_a_check_warns_of_a_task_that_does_not_fit_its_entry(problems, doubt):
    tasks, words = DOUBTS[doubt]
    (message,) = problems(TASKS=tasks)
    assert message.startswith("clusterkit.W002: schedule 'report': ")
    assert words in message


def test_without_a_schedule_a_web_process_loads_none_of_its_code(new_project):
    shop = new_project()
    shop.module("shop.jobs")
    assert shop.module("shop.support").problems() == []
    its_code = "clusterkit.django.schedule.scheduler", "clusterkit.locks", "cronsim"
    assert not [*filter(shop.jobs.is_loaded.call, its_code)]
