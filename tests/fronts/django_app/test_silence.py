"""A connection to PostgreSQL that dies without a reset is given up, and a slow one is not."""

import os
import re
import signal
import sys
from contextlib import ExitStack

import pytest

from tests.fronts.django_app.projects import (
    DONE,
    ONE_WORKER,
    finished,
    outcome,
    starts,
    until,
)
from tests.fronts.django_app.relay import Relay
from tests.promises import Promise
from tests.store.postgres import PORT

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it needs Linux")

SHORT = {"TCP_USER_TIMEOUT": 1000, "TCP_KEEPIDLE": 1, "TCP_KEEPINTVL": 1}
ENDLESS = {"TCP_USER_TIMEOUT": 3_600_000, "TCP_KEEPIDLE": 3600, "TCP_KEEPINTVL": 3600}
ROUTE = """
import sys
if {word!r} in sys.orig_argv or "clusterkit.django.worker" in sys.orig_argv:
    DATABASES["default"] |= {{"HOST": "127.0.0.1", "PORT": {port}}}
    from clusterkit.django import database
    database._SILENCE.update({silence})
DATABASES["reports"] = dict(DATABASES["default"])
"""
NOTE_LIMITS = """
from django.db.backends.signals import connection_created

def note_limit(connection, **_):
    limit = connection.connection.info.get_parameters().get("connect_timeout")
    print(f"may connect for {limit} s", flush=True)

connection_created.connect(note_limit)
"""
QUERIES = """
import socket
from django.db import connection, connections
from shop.jobs import hold, note, signals, task

def session():
    with connection.cursor() as cursor:
        return cursor.execute("select pg_backend_pid()").fetchone()[0]

@task
def export(name, size):
    note("session", name, session=session())
    hold.call(name)
    return "x" * size

@task
def load():
    with connection.cursor() as cursor, cursor.copy("copy item from stdin") as copy:
        for number in range(2000):
            copy.write_row([number, "x" * 10_000])

@task
def report():
    connections["reports"].cursor().execute("select 1")
    names = socket.TCP_USER_TIMEOUT, socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL
    with socket.fromfd(connection.connection.fileno(), socket.AF_INET, socket.SOCK_STREAM) as tcp:
        return [tcp.getsockopt(socket.IPPROTO_TCP, name) for name in names]

@task
def connect_timeout():
    return connection.connection.info.get_parameters().get("connect_timeout")

def receive(task_result, **_):
    if task_result.args:
        note("session", task_result.args[0], session=session())

signals.task_finished.connect(receive)
"""


@pytest.fixture
def relay(postgres):
    with Relay(postgres.folder / f".s.PGSQL.{PORT}") as relay:
        yield relay


@pytest.fixture
def new_shop(relay, new_project, postgres_url):
    """Makes a project whose workers use the relay. Without other limits, its host does too."""

    def new_shop(silence, queues=("default",), **database):
        shop = new_project(postgres_url, queues)
        shop.settings["DATABASES"]["default"] |= {"CONN_MAX_AGE": 600} | database
        shop.configure()
        word = None if silence else "clusterkit"
        route = ROUTE.format(word=word, port=relay.port, silence=silence)
        shop.write("settings.py", shop.read("settings.py") + route)
        shop.write("shop/queries.py", QUERIES)
        shop.migrate().host()
        return shop

    return new_shop


@Promise("django-silent-connection")
def test_a_lost_answer_neither_repeats_a_task_nor_loses_its_signal(new_shop, relay):
    shop = new_shop(SHORT, ONE_WORKER)
    shop.release()
    ends = {"SUCCESSFUL": shop.jobs.hold, "FAILED": shop.jobs.hold_and_fail}
    for status, task in ends.items():
        relay.lose_answers += [b"status = 'RUNNING'", f"status = '{status}'".encode()]
        result = task.enqueue(status)
        assert outcome(result)[:2] == (status, 1)
        assert outcome(shop.jobs.echo.enqueue()) == DONE  # so the worker has gone on
        assert not relay.lose_answers
        signals = shop.notes("task_finished", result.id)
        assert [note["status"] for note in signals] == [status]
    assert starts(shop) == dict.fromkeys(ends, 1)


@Promise("django-silent-connection")
def test_a_slow_server_is_waited_for_by_the_queue_and_by_a_task(new_shop, postgres):
    def sessions(name):
        return [note["session"] for note in shop.notes("session", name)]

    shop = new_shop(SHORT)
    queries = shop.module("shop.queries")
    shop.query("create table item (id int primary key, text text)")
    locked = queries.export.enqueue("locked", 1)
    large = queries.export.enqueue("large", 10_000_000)  # more than the buffers hold
    shop.begun("locked"), shop.begun("large")
    name = shop.settings["DATABASES"]["default"]["NAME"]
    with postgres.connect(name) as other, ExitStack() as slow:
        slow.enter_context(other.transaction(force_rollback=True))
        other.execute("insert into item values (0, '')")
        lock = "select from clusterkit_taskrecord where id = %s for update"
        other.execute(lock, [locked.id])
        os.kill(sessions("large")[0], signal.SIGSTOP)
        slow.callback(os.kill, sessions("large")[0], signal.SIGCONT)
        copy = queries.load.enqueue()
        shop.release()
        postgres.wait_for(f"""select from pg_stat_activity where datname = '{name}'
            and wait_event = 'transactionid' and query_start < now() - interval '3 s'
            having count(*) >= 2""")
    assert outcome(copy) == DONE
    until(lambda: len(shop.notes("session")) == 4)
    assert [outcome(locked), outcome(large)] == [DONE] * 2
    assert len(large.return_value) == 10_000_000
    assert len({*sessions("locked")}) == 1
    assert starts(shop) == {"locked": 1, "large": 1}


@Promise("django-silent-connection")
def test_shorter_limits_of_the_project_hold_and_are_those_of_its_tasks(new_shop, relay):
    options = {
        "tcp_user_timeout": 1500,
        "keepalives_idle": 7200,
        "keepalives_interval": 1,
    }
    # Only a keepalive probe notices a connection that dies while an answer is awaited.
    silence = ENDLESS | {"TCP_KEEPIDLE": 1}
    shop = new_shop(silence, ONE_WORKER, OPTIONS=options, CONN_HEALTH_CHECKS=True)
    report = shop.module("shop.queries").report
    assert finished(report.enqueue()).return_value == [*options.values()]
    relay.forget_connections()
    assert finished(report.enqueue()).return_value == [*options.values()]


@Promise("django-silent-connection")
def test_after_a_failover_a_task_starts_and_a_finished_one_is_stored(new_shop, relay):
    """This waits for the real 15 s."""
    shop = new_shop({}, ONE_WORKER | {"mail": {"per_host": 1}}, CONN_HEALTH_CHECKS=True)
    running = shop.jobs.hold.using(queue_name="mail").enqueue("running")
    worker = finished(shop.jobs.mail.enqueue("before")).return_value
    shop.begun("running")
    relay.forget_connections()
    shop.release()
    after = shop.jobs.mail.enqueue("after")
    assert (outcome(running), outcome(after)) == (DONE, DONE)
    assert after.return_value == worker
    assert len(until(lambda: shop.notes("task_finished", running.id))) == 1
    assert starts(shop) == {"before": 1, "running": 1, "after": 1}


@pytest.mark.parametrize(
    ("options", "environment", "wanted"),
    [
        ({}, {}, "10"),
        ({"connect_timeout": 60}, {}, "60"),
        ({}, {"PGCONNECT_TIMEOUT": "50"}, "50"),
    ],
)
def test_hosts_and_workers_limit_the_time_to_connect_unless_the_project_has(
    new_project, postgres_url, options, environment, wanted
):
    shop = new_project(postgres_url)
    shop.settings["DATABASES"]["default"]["OPTIONS"] = options
    shop.configure()
    shop.environment |= environment
    shop.write("settings.py", shop.read("settings.py") + NOTE_LIMITS)
    shop.write("shop/queries.py", QUERIES)
    shop.migrate().host()
    task = shop.module("shop.queries").connect_timeout
    assert finished(task.enqueue()).return_value == wanted
    assert task.call() == (None if wanted == "10" else wanted)  # in the web process
    assert {*re.findall(r"may connect for (\w+)", shop.read("one.log"))} == {wanted}
