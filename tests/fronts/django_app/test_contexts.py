"""A task sees the context variables that a direct call sees, and none of an earlier task."""

import json
import subprocess
import sys

from tests.fronts.django_app.projects import DONE, ONE_WORKER, finished, outcome, until
from tests.promises import Promise

PASSED_ON = {
    "decimal_context",
    "django.urls.base._prefixes",
    "django.core.cache.caches",
}
LEFT_OUT = {  # Django makes a new backend in each context, and ours has no state.
    "django.tasks.task_backends",
    "django_tasks.task_backends",
}

LIST_VARIABLES = """
import contextvars, json, sys
import django
from asgiref.local import Local
from django.utils.connection import BaseConnectionHandler

django.setup()
import shop.urls

# All variables of asgiref have one name, so name them after the globals that hold them.
names = {}
for module in sorted(sys.modules, key=len, reverse=True):
    for name, value in [*getattr(sys.modules[module], "__dict__", {}).items()]:
        local = value._connections if BaseConnectionHandler in type(value).__mro__ else value
        if module.startswith("django") and Local in type(local).__mro__:
            names[getattr(local._storage, "_data", None)] = f"{module}.{name}"
print(json.dumps([names.get(it, it.name) for it in contextvars.copy_context()]))
"""
LOOKS = """
import decimal
from asgiref.sync import sync_to_async
from django.core.cache import caches
from django.urls import reverse, set_script_prefix, set_urlconf
from django.utils import timezone, translation
from shop import urls
from shop.jobs import note, signals, task

decimal.getcontext().rounding = decimal.ROUND_HALF_UP

def seen():
    return {
        "amount": str(round(decimal.Decimal("0.125"), 2)),
        "third": str(decimal.Decimal(1) / 3),
        "link": reverse(urls.buy),
        "cache": type(caches["default"]).__name__,
        "language": translation.get_language(),
        "zone": timezone.get_current_timezone_name(),
    }

def meddle():
    decimal.getcontext().rounding, decimal.getcontext().prec = decimal.ROUND_DOWN, 3
    set_script_prefix("/tenant/"), set_urlconf("nowhere")
    caches["default"] = None
    translation.activate("de"), timezone.activate("Europe/Oslo")

@task
def look():
    return seen()

@task
async def look_in_loop():
    assert await sync_to_async(seen)() == seen()
    return seen()

@task
def meddler():
    meddle()

@task
async def meddler_in_loop():
    meddle()

@task
def hang():
    while True: pass

def receive(task_result, **_):
    if not task_result.task.name.startswith("meddler"):
        note("seen", task_result.id, seen=seen())
    meddle()

signals.task_finished.connect(receive)
"""
ROUND_UP = """
import decimal
decimal.DefaultContext.rounding = decimal.ROUND_UP
decimal.setcontext(decimal.DefaultContext)
"""
ROUNDS = """
import decimal
from django.utils import translation
from shop.jobs import task

{}

@task
def look():
    return [str(round(decimal.Decimal("0.125"), 2)), translation.get_language()]
"""
TRACKER = """
import contextvars, uuid

class Client:
    is_closed = False
    def __del__(self): Client.is_closed = True

PUBLIC, CLIENT = object(), Client()
scope, client = contextvars.ContextVar("scope"), contextvars.ContextVar("client")
tenant = contextvars.ContextVar("tenant", default=PUBLIC)

def use():
    scope.set(scope.get({"trace": uuid.uuid4().hex, "events": []}))
    tenant.set(tenant.get()), client.set(CLIENT)
    return scope.get()

use()
"""
TRACKED = """
import gc, tracker
from shop.jobs import signals, task

signals.task_started.connect(lambda **_: tracker.use()["events"].append("start"), weak=False)

@task
def pay():
    scope = tracker.use()
    scope["events"].append("paid")
    gc.collect()
    is_public = tracker.tenant.get() is tracker.PUBLIC
    return [scope["trace"], scope["events"], is_public, tracker.Client.is_closed]
"""
NUMBERS = """
import contextvars, decimal, numpy

currency = contextvars.ContextVar("currency", default="none")

def choose(rounding, name):
    decimal.getcontext().rounding = rounding
    numpy.seterr(divide="call"), numpy.seterrcall(refuse), numpy.set_printoptions(precision=2)
    currency.set(name)

def refuse(*_):
    raise ZeroDivisionError

def seen():
    try:
        quotient = str(numpy.float64(1) / 0)
    except ZeroDivisionError:
        quotient = "refused"
    third = str(numpy.array([1 / 3]))
    return [str(round(decimal.Decimal("0.125"), 2)), quotient, third, currency.get()]
"""
COUNTS = """
import decimal, numpy, numbers_of_shop
from shop.jobs import task
{}

@task
def count():
    seen = numbers_of_shop.seen()
    numbers_of_shop.choose(decimal.ROUND_DOWN, "of an earlier task")
    numpy.seterr(divide="ignore"), numpy.set_printoptions(precision=4)
    return seen

@task
def import_late():
    import money
"""
MONEY = "import numbers_of_shop; numbers_of_shop.choose('ROUND_HALF_UP', 'EUR')"
UNPICKLABLE = """
import enum, numpy
numpy.seterrcall(lambda *_: numbers_of_shop.refuse())
numbers_of_shop.currency.set(enum.StrEnum("Currency", {"EUR": "EUR"}).EUR)
"""
CHOSEN = ["0.13", "refused", "[0.33]", "EUR"]
READS = """
import os
from django.core.cache import caches
from shop.caches import connections
from shop.jobs import task

@task
def read():
    caches["default"].get("rates"), caches["Memcached"].get("rates")
    return [os.getpid(), sorted(connections)]

@task
async def read_in_loop():
    await caches["Async"].aget("rates"), await caches["ClosingAsync"].aget("rates")
    await caches["default"].aget("rates")
"""


def value_of(task):
    result = finished(task.enqueue())
    assert result.status == "SUCCESSFUL", result.errors[0].traceback
    return result.return_value


@Promise("django-task-context")
def test_each_variable_that_django_sets_up_is_passed_on_or_named(new_project):
    """If this fails on a new Django, decide whether `contexts.py` must pass the variable on."""
    contrib = "admin auth contenttypes sessions messages staticfiles sites humanize"
    apps = [f"django.contrib.{name}" for name in contrib.split()]
    shop = new_project(FORCE_SCRIPT_NAME="/shop", STATIC_URL="static/")
    shop.configure(INSTALLED_APPS=[*apps, *shop.settings["INSTALLED_APPS"]])
    environment = shop.environment | {"DJANGO_SETTINGS_MODULE": "settings"}
    command = [sys.executable, "-c", LIST_VARIABLES]
    names = json.loads(
        subprocess.check_output(command, cwd=shop.folder, env=environment)
    )
    assert "django.urls.base._prefixes" in names
    assert {*names} <= PASSED_ON | LEFT_OUT


@Promise("django-task-context")
def test_tasks_and_receivers_see_what_a_direct_call_sees(new_project, postgres_url):
    queues = ONE_WORKER | {"loop": {"per_host": 1}, "hasty": {"timeout": 0.1}}
    shop = new_project(
        postgres_url, queues, ROOT_URLCONF="shop.urls", FORCE_SCRIPT_NAME="/shop"
    )
    precision = "import decimal\ndecimal.getcontext().prec = 5"
    shop.write("settings.py", f"{shop.read('settings.py')}\n{precision}")
    shop.write("shop/looks.py", LOOKS)
    looks = shop.migrate().module("shop.looks")
    direct = looks.look.call()
    assert direct == looks.look_in_loop.call()
    assert [*direct.values()][:3] == ["0.13", "0.33333", "/shop/buy"]
    shop.host()
    # Each kind is the first task of one worker. A new worker announces the timeout.
    tasks = [looks.look, looks.look_in_loop.using(queue_name="loop")]
    results = [task.enqueue() for task in tasks]
    late = looks.hang.using(queue_name="hasty").enqueue()
    for meddler in looks.meddler, looks.meddler_in_loop:
        value_of(meddler)
        results += [finished(it.enqueue()) for it in (looks.look, looks.look_in_loop)]
    assert [finished(result).return_value for result in results] == [direct] * 6
    until(lambda: len(shop.notes("seen")) == len([*results, late]))
    assert [note["seen"] for note in shop.notes("seen")] == [direct] * 7


@Promise("django-task-context")
def test_what_a_module_sets_stays_with_its_tasks(new_project):
    """The module goes back to Python's own rounding, which must not pass for no choice."""
    shop = new_project(queues=ONE_WORKER)
    shop.write("settings.py", shop.read("settings.py") + ROUND_UP)
    shop.write("shop/invoices.py", ROUNDS.format(""))
    changes = "decimal.getcontext().rounding = decimal.ROUND_HALF_EVEN"
    shop.write(
        "shop/reports.py", ROUNDS.format(f"{changes}; translation.activate('de')")
    )
    shop.migrate().host()
    tasks = [shop.module(f"shop.{name}").look for name in ("invoices", "reports")]
    expected = [["0.13", "en-us"], ["0.12", "en-us"]]
    assert [value_of(task) for task in tasks * 2] == expected * 2


def shop_with_money(new_project, **imports):
    """Return a project with a helper that makes settings, and a module for each keyword."""
    shop = new_project(queues=ONE_WORKER)
    shop.write("numbers_of_shop.py", NUMBERS)
    shop.write("money.py", MONEY)
    for name, line in imports.items():
        shop.write(f"shop/{name}.py", COUNTS.format(line))
    return shop


@Promise("django-task-context")
def test_each_task_begins_with_what_the_settings_have_set(new_project):
    shop = shop_with_money(new_project, reports="")
    shop.write("settings.py", f"{shop.read('settings.py')}\nimport money")
    shop.migrate().host()
    count = shop.module("shop.reports").count
    assert [value_of(count), value_of(count)] == [CHOSEN] * 2


@Promise("django-task-context")
def test_a_helper_reaches_each_module_that_imports_it_and_no_other(new_project):
    imports = {"bills": "import money", "reports": "", "refunds": "import money"}
    shop = shop_with_money(new_project, **imports)
    shop.migrate().host()
    tasks = [shop.module(f"shop.{name}").count for name in imports]
    expected = [CHOSEN, ["0.12", "inf", "[0.33333333]", "none"], CHOSEN]
    assert [value_of(task) for task in tasks * 2] == expected * 2


@Promise("django-task-context")
def test_a_helper_reaches_a_module_although_a_task_has_imported_it_first(new_project):
    shop = shop_with_money(new_project, reports="", bills="import money")
    shop.migrate().host()
    value_of(shop.module("shop.reports").import_late)
    assert value_of(shop.module("shop.bills").count) == CHOSEN


@Promise("django-task-context")
def test_a_helper_may_set_what_cannot_be_pickled(new_project):
    shop = shop_with_money(new_project, bills="import money", refunds="import money")
    shop.write("money.py", f"{MONEY}{UNPICKLABLE}")
    shop.migrate().host()
    tasks = [shop.module(f"shop.{name}").count for name in ("bills", "refunds")]
    assert [value_of(task) for task in tasks] == [CHOSEN] * 2


def test_an_ordinary_module_is_imported_only_by_its_worker(new_project):
    """The first task imports a module and sets a variable, as one does that binds a logger."""
    noted = "from shop.jobs import note; note('import', __name__)"
    shop = shop_with_money(new_project, reports=noted, bills=noted)
    shop.write(
        "money.py", "import numbers_of_shop; numbers_of_shop.currency.set('EUR')"
    )
    shop.migrate().host()
    value_of(shop.module("shop.reports").import_late)
    value_of(shop.module("shop.bills").count)
    assert len(shop.notes("import", "shop.bills")) == len(["web", "worker"])


@Promise("django-task-context")
def test_tasks_share_no_object_that_a_package_has_set_at_the_start(new_project):
    shop = new_project(queues=ONE_WORKER)
    shop.write("tracker.py", TRACKER)
    shop.write("settings.py", f"{shop.read('settings.py')}\nimport tracker")
    shop.write("shop/tracked.py", TRACKED)
    shop.migrate().host()
    seen = [value_of(shop.module("shop.tracked").pay) for _ in range(3)]
    assert len({trace for trace, *_ in seen}) == 3
    assert [rest for _, *rest in seen] == [[["start", "paid"], True, False]] * 3


@Promise("django-task-context")
def test_caches_neither_pile_connections_up_nor_keep_a_failed_client(new_project):
    kinds = "Memcached", "Async", "ClosingAsync", "Misconfigured", "Missing"
    backends = {"default": "Redis"} | {kind: kind for kind in kinds}
    caches = {name: {"BACKEND": f"shop.caches.{it}"} for name, it in backends.items()}
    shop = new_project(queues=ONE_WORKER)
    shop.write("shop/reads.py", READS)
    reads = shop.migrate().module("shop.reads")
    shop.host()
    shop.configure(
        CACHES=caches
    )  # only now, since the host's checks refuse the last one
    first = value_of(reads.read)
    assert first[1] == ["Memcached", "Redis"]
    shop.write("down", "")
    assert outcome(reads.read.enqueue()) == ("FAILED", 1, ["ConnectionError"])
    (shop.folder / "down").unlink()
    assert [outcome(reads.read_in_loop.enqueue()) for _ in range(2)] == [DONE] * 2
    assert [value_of(reads.read) for _ in range(2)] == [first] * 2
