"""The tasks. The kept store names some of them, so keep their names."""
# ruff: noqa: TID251, T201

import asyncio
import ctypes
import json
import multiprocessing
import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from enum import Enum
from pathlib import Path

import django
from django.db import DatabaseError, connection, transaction
from django.db.models import TextChoices
from django.utils import timezone, translation

from clusterkit import Rejected, RetryAfter
from shop.models import Order

if django.VERSION >= (6,):
    from django.tasks import signals, task
else:
    from django_tasks import signals, task


def note(event, name, **more):
    entry = {"event": event, "name": name, "pid": os.getpid(), "host": os.getppid()}
    with Path("notes").open("a") as file:
        file.write(json.dumps(entry | more) + "\n")


def wait_for_release(name):
    while not any(Path(f"release {it}").exists() for it in (name, "all")):
        time.sleep(0.02)


def note_signal(signal, sender, task_result, **_):
    names = ("task_enqueued", "task_started", "task_finished")
    event = next(name for name in names if getattr(signals, name) is signal)
    note(event, task_result.id, status=task_result.status, sender=sender.__name__)


for each in (signals.task_enqueued, signals.task_started, signals.task_finished):
    each.connect(note_signal)


@task
def echo(*args, **kwargs):
    return [args, kwargs]


@task
def mail(name):
    note("begin", name)
    return os.getpid()


@task
def receipt(order):
    note("begin", Order.objects.get(id=order).id)


@task
def hold(name):
    note("begin", name)
    wait_for_release(name)
    note("end", name)


@task
def hold_and_fail(name):
    hold.call(name)
    raise ValueError("an invented error")


@task(takes_context=True)
def hang_once(context, name):
    """Start a program, and stay in C code that holds the GIL, as a slow regex does."""
    if context.attempt > 1:
        note("begin", name)
        return
    os.mkfifo(f"fifo {name}")
    note("begin", name, child=subprocess.Popen(["sleep", "600"]).pid)
    ctypes.PyDLL(None).open(f"fifo {name}".encode(), os.O_RDONLY)


@task
def die_beside_a_fork():
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        note("begin", "fork", child=pool.submit(os.getpid).result())
        os.kill(os.getpid(), signal.SIGKILL)  # as the kernel does for lack of memory


@task(takes_context=True)
def flaky(context, failures, text="no route"):
    if context.attempt <= failures:
        raise OSError(text)
    return context.attempt


@task(takes_context=True)
def describe(context):
    result = context.task_result
    return [result.id, context.attempt, result.status, result.task.name]


@task(takes_context=True)
async def count_orders(context):
    await asyncio.sleep(0)
    return [context.task_result.id, await Order.objects.filter(id=-1).acount()]


@task(takes_context=True)
def postpone(context, times, seconds):
    if context.attempt <= times:
        raise RetryAfter(seconds)


@task
def misbehave(how):
    errors = {"reject": Rejected("no such address"), "interrupt": KeyboardInterrupt()}
    if how == "exit":
        sys.exit(3)
    if how in errors:
        raise errors[how]
    return object()


Size = TextChoices("Size", "SMALL")
Plan = Enum("Plan", {"PRO": "pro"}, type=str)


@task(takes_context=True)
def choose(context, size: Size, plan: Plan, text: str, *, more: list[Size]):
    return [size is more[0] is Size.SMALL, type(text).__name__, f"{size} {plan}"]


@task
def use_as_key(key):
    return {key: 1}


@task
def chain():
    return echo.enqueue("child").id


@task
def work(name, seconds=0, then=None):
    note("begin", name)
    time.sleep(seconds)
    while then:
        try:
            work.enqueue(then)
            break
        except DatabaseError:  # the task outlasts an outage
            connection.close()
            time.sleep(0.1)
    note("end", name)


@task
def leave_a_mess():
    timezone.activate("Europe/Oslo")
    translation.activate("de")
    transaction.set_autocommit(False)
    return Order.objects.create(id=-2).id


@task
def leave_raw_transaction_and_folder():
    connection.cursor().execute("begin")
    Order.objects.create(id=-3)
    os.chdir("shop")


@task
def fork_and_exit():
    if not (child := os.fork()):
        sys.exit(7)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


@task
def is_loaded(module):
    return module in sys.modules


@task
def surroundings():
    print("a line from a task")
    program = [sys.executable, "-c", "import os; print(os.getenv('PYTHONPATH'))"]
    return {
        "zone": timezone.get_current_timezone_name(),
        "language": translation.get_language(),
        "path": subprocess.check_output(program, text=True).strip(),
        "pool": "pool" in connection.settings_dict["OPTIONS"],
    }


def plain(name="plain"):
    note("begin", name)


def make_nested_task():
    return task(lambda: None)
