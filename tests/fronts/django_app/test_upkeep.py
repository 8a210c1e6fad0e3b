"""The prune, idle workers, and sessions, systems and versions that differ from the usual."""

import os
import re
import shutil
import signal
from datetime import UTC, datetime
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.fronts.django_app.projects import (
    API,
    DONE,
    ONE_WORKER,
    finished,
    outcome,
    starts,
    until,
)

RECORDS = """insert into clusterkit_taskrecord (id, backend, status, finished_at, priority, path,
  queue_name, enqueued_at, failures, args, kwargs, return_value, errors, worker_ids)
select gen_random_uuid(), '{}', '{}', {}, 0, 'shop.jobs.echo',
  'default', now(), 0, '[]', '{{}}', 'null', '[]', '[]' from generate_series(1, {}) n"""
OLD = "now() - interval '31 days'"
AFTER_DELETE = """create function slow() returns trigger language plpgsql as
  'begin perform pg_sleep({}) from gone; return null; end';
create trigger slow after delete on clusterkit_taskrecord
  referencing old table as gone for each statement execute function slow()"""
SESSIONS = """
import os, signal
from django.db import connection, connections
from shop.jobs import note, task

@task
def visit():
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, 0.1, 0.1)
    sql = "select pg_backend_pid()"
    return [os.getpid(), *(it.cursor().execute(sql).fetchone()[0] for it in connections.all())]

@task
def spoil(how):
    note("begin", how)
    if how == "close":
        connection.connection.close()
    else:
        connection.cursor().execute(how)
"""
LIKE_MACOS = """
import os

def killpg(group, number, real=os.killpg):
    real(group, number)
    if group:  # as if it had only zombies
        raise PermissionError

os.killpg = killpg
"""
KILLS_ITS_GROUP = """
@task
def kill_group():
    note("begin", "kill")
    os.killpg(0, signal.SIGKILL)
"""


def add_records(shop, count, finished_at, backend="default", status="SUCCESSFUL"):
    shop.query(RECORDS.format(backend, status, finished_at, count))


def prune(shop):
    host = shop.host()
    shop.cli(host, "jobs", "run", "prune default")
    return host


def test_the_prune_fits_a_statement_timeout_and_reads_each_record_a_few_times(
    new_project, postgres_url
):
    shop = new_project(postgres_url)
    shop.migrate().query(
        "alter table clusterkit_taskrecord set (autovacuum_enabled = off)"
    )
    add_records(shop, 2000, "now()")
    shop.query("analyze")  # so the statistics know of no old record
    # A third has the same time, as after a bulk update.
    add_records(shop, 12_000, f"{OLD} + greatest(n, 4000) * interval '1 ms'")
    add_records(shop, 10, OLD, backend="other")
    add_records(shop, 10, OLD, status="READY")
    shop.query(AFTER_DELETE.format("60 * (count(*) > 1000)::int"))
    shop.settings["DATABASES"]["default"]["OPTIONS"] = {
        "options": "-c statement_timeout=20s"
    }
    shop.configure()
    host = prune(shop)
    counts = "from pg_stat_user_{} where relname = 'clusterkit_taskrecord'"
    until(
        lambda: (
            shop.query(f"select n_tup_del {counts.format('tables')}")[0][0] >= 12_000
        )
    )
    [(reads,)] = shop.query(f"select sum(idx_tup_read)::int {counts.format('indexes')}")
    assert reads < 6 * 12_000
    host.terminate()
    assert host.wait(60) == 0
    assert shop.records.count() == 2020


def test_a_shutdown_ends_the_prune_between_two_batches(new_project, postgres_url):
    shop = new_project(postgres_url).migrate()
    add_records(shop, 30_000, OLD)
    shop.query(AFTER_DELETE.format("count(*) / 500.0"))
    host = prune(shop)
    until(lambda: shop.records.count() < 30_000)
    host.terminate()
    assert host.wait(60) == 0
    assert shop.records.count() in range(500, 30_000, 500)


def test_an_idle_worker_closes_only_connections_that_are_past_their_age(
    new_project, postgres
):
    shop = new_project(postgres.fresh_url(), ONE_WORKER)
    database = shop.settings["DATABASES"]["default"]
    ages = {"default": 1, "kept": None}
    shop.configure(DATABASES={it: database | {"CONN_MAX_AGE": ages[it]} for it in ages})
    shop.write("shop/sessions.py", SESSIONS)
    host = shop.migrate().host()
    visit = shop.module("shop.sessions").visit
    worker, aged, kept = finished(visit.enqueue()).return_value
    os.kill(worker, signal.SIGTERM)
    postgres.wait_for(f"select where {aged} not in (select pid from pg_stat_activity)")
    assert finished(visit.enqueue()).return_value[::2] == [worker, kept]
    host.terminate()
    assert host.wait(60) == 0


def test_a_task_that_spoils_its_session_runs_once_and_harms_no_other(
    new_project, postgres_url
):
    shop = new_project(postgres_url, ONE_WORKER)
    shop.settings["DATABASES"]["default"]["CONN_MAX_AGE"] = 600
    shop.configure()
    shop.write("shop/sessions.py", SESSIONS)
    shop.migrate().host()
    ends = "select pg_terminate_backend(pg_backend_pid())"
    ways = ["close", ends, "discard all", "set role pg_monitor"]
    ways += ["set search_path to nothing", "set default_transaction_read_only to on"]
    for how in ways:
        result = finished(shop.module("shop.sessions").spoil.enqueue(how))
        assert result.status == ("FAILED" if how == ends else "SUCCESSFUL")
        assert outcome(shop.jobs.echo.enqueue()) == DONE
    assert starts(shop) == dict.fromkeys(ways, 1)


def test_a_command_waits_for_a_short_lock_on_the_records(new_project, postgres):
    shop = new_project(postgres.fresh_url()).migrate()
    host = shop.host()
    held = shop.jobs.hold.enqueue("held")
    shop.begun("held")
    with shop.module("django.db.transaction").atomic():
        shop.query("lock clusterkit_taskrecord")
        command = shop.spawn("tasks", "clusterkit", "-p", host.port, "tasks")
        shop.query("select pg_sleep(4)")
    assert command.wait(60) == 0
    assert held.id in shop.read("tasks.log")


def test_a_task_that_kills_its_group_fails_once_as_on_macos(new_project):
    shop = new_project()
    shop.write("settings.py", shop.read("settings.py") + LIKE_MACOS)
    shop.write("shop/jobs.py", shop.read("shop/jobs.py") + KILLS_ITS_GROUP)
    shop.migrate().host()
    assert outcome(shop.jobs.kill_group.enqueue()) == (
        "FAILED",
        1,
        ["ChildProcessError"],
    )
    assert starts(shop) == {"kill": 1}


def test_the_age_of_a_task_respects_the_time_zone_of_sqlite(new_project):
    shop = new_project()
    shop.settings["DATABASES"]["default"]["TIME_ZONE"] = "America/New_York"
    shop.configure()
    host = shop.migrate().host()
    before = datetime.now(UTC)
    shop.jobs.hold.enqueue("held")
    shop.begun("held")
    (task,) = shop.data(host, "tasks")["tasks"]
    assert 0 <= task["age"] <= (datetime.now(UTC) - before).total_seconds()


@pytest.mark.skipif(API != "django_tasks", reason="Django 6 needs no backport")
def test_the_backport_may_name_its_errors_as_django_does(new_project):
    shop = new_project()
    backport = shop.folder / API  # it comes first in the path
    shutil.copytree(Path(find_spec(API).origin).parent, backport)
    for file in backport.rglob("*.py"):
        file.write_text(re.sub(r"\b(InvalidTask\w*)Error\b", r"\1", file.read_text()))
    assert shop.module(f"{API}.exceptions").InvalidTask
    assert shop.migrate().jobs.echo.enqueue().status == "READY"
