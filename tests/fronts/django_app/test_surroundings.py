"""Hosts and workers cope with what real projects have in their settings and on their servers."""

import os
import shutil
import signal
import sys
from datetime import UTC, datetime
from subprocess import PIPE, Popen

import psycopg
import pytest

from tests.fronts.django_app.projects import (
    API,
    finished,
    is_alive,
    outcome,
    until,
)
from tests.promises import Promise
from tests.store.postgres import Postgres

DONE = ("SUCCESSFUL", 1, [])
ONE_WORKER = {"default": {"per_host": 1}}

MONEY = """
import decimal
from settings import scope
from shop.jobs import task

@task
def round_and_meddle():
    seen = [str(decimal.Decimal("0.125").quantize(decimal.Decimal("0.01"))), scope.get({}).get("user")]
    decimal.getcontext().rounding = decimal.ROUND_DOWN
    scope.get({})["user"] = "ann"
    return seen
"""
ENGINE = """
from pathlib import Path
from django.db.backends.postgresql import base

class DatabaseWrapper(base.DatabaseWrapper):
    def get_connection_params(self):
        return super().get_connection_params() | {"password": Path("token").read_text()}
"""
CHILD = """
import subprocess, sys
from shop.jobs import task

@task
def check_store():
    return subprocess.call([sys.executable, "-m", "clusterkit", "store", "check"])
"""
OWN_SCHEMA = """
from django.db.backends.signals import connection_created

def choose_schema(connection, **_):
    connection.cursor().execute("create schema if not exists shop; set search_path to shop")

connection_created.connect(choose_schema)
"""
FORKS = """
import os
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from clusterkit import aio, call
from shop.jobs import note

class Forks(aio.GenServer):
    @call
    def fork(self) -> None:
        self.pool = ProcessPoolExecutor(1, get_context("fork"))
        note("fork", "fork", child=self.pool.submit(os.getpid).result())
"""
COUNTS_LOADED_ROWS = """
from django.db.models.signals import post_delete

def note_batch(origin, **_):
    if origin is not getattr(note_batch, "origin", None):
        note_batch.origin = origin
        note("batch", origin.model.objects.count())

post_delete.connect(note_batch)
"""


def append(shop, name, text):
    shop.write(name, f"{shop.read(name)}\n{text}\n")


@pytest.mark.parametrize("context", ["getcontext()", "DefaultContext"])
def test_each_task_rounds_as_the_settings_say_and_shares_no_scope(new_project, context):
    shop = new_project(queues=ONE_WORKER)
    rounding = f"decimal.{context}.rounding = decimal.ROUND_HALF_UP"
    append(shop, "settings.py", f"import decimal\ndecimal.Decimal(1) / 3\n{rounding}")
    scope = "import contextvars\nscope = contextvars.ContextVar('scope')\nscope.set({})"
    append(shop, "settings.py", scope)  # as Sentry does
    shop.write("shop/money.py", MONEY)
    shop.migrate().host()
    for _ in range(2):
        result = shop.module("shop.money").round_and_meddle.enqueue()
        assert finished(result).return_value == ["0.13", None]


def test_a_host_asks_a_custom_engine_for_each_new_token(new_project, postgres):
    def renew(token):
        server.execute(f"alter role app password '{token}'")
        shop.write("token", token)

    with Postgres(postgres.programs) as server:
        shop = new_project(server.fresh_url())
        shop.write("engine/base.py", ENGINE)
        shop.settings["DATABASES"]["default"] |= {"ENGINE": "engine", "USER": "app"}
        shop.configure()
        server.execute("create role app superuser login")
        rules = "local all postgres trust\nlocal all app password\n"
        (server.data / "pg_hba.conf").write_text(rules)
        renew("first")
        server.restart()
        shop.migrate().host()
        assert outcome(shop.jobs.echo.enqueue()) == DONE
        shop.write("shop/child.py", CHILD)
        assert (
            finished(shop.module("shop.child").check_store.enqueue()).return_value == 0
        )
        renew("second")
        shop.module("django.db").connection.close()
        server.restart()
        assert outcome(shop.jobs.echo.enqueue()) == DONE


def test_a_host_refuses_a_schema_that_only_django_knows(new_project, postgres_url):
    shop = new_project(postgres_url)
    append(shop, "shop/__init__.py", OWN_SCHEMA)
    refusal = shop.migrate().manage("clusterkit", "run", "--port", "0", status=2)
    assert "`alter role postgres set search_path to shop, public`" in refusal
    name = shop.settings["DATABASES"]["default"]["NAME"]
    with shop.module("django.db").connection.cursor() as cursor:
        cursor.execute(
            f"alter role postgres in database {name} set search_path to shop"
        )
    shop.host()
    assert outcome(shop.jobs.echo.enqueue()) == DONE


def test_disable_existing_loggers_hides_no_failure(new_project):
    handlers = {"file": {"class": "logging.FileHandler", "filename": "reports"}}
    root = {"handlers": ["file"], "level": "WARNING"}
    shop = new_project(LOGGING={"version": 1, "handlers": handlers, "root": root})
    shop.configure(
        INSTALLED_APPS=["clusterkit.django", "shop", *{API} - {"django.tasks"}]
    )
    shop.migrate().host()
    finished(shop.jobs.flaky.enqueue(1))
    until(lambda: "raise OSError(text)" in shop.read("reports"))
    until(lambda: "task_failed" in shop.read("one.log"))


def test_old_records_are_deleted_in_batches(new_project):
    shop = new_project()
    append(shop, "shop/jobs.py", COUNTS_LOADED_ROWS)
    shop.write("loads.py", "import shop.jobs\nfrom clusterkit import GenServer")
    shop.migrate().module("shop.support").add_finished(
        1200, datetime(2000, 1, 1, tzinfo=UTC)
    )
    host = shop.host(words=["run", "--port", "0", "--actor", "loads=loads:GenServer"])
    shop.cli(host, "jobs", "run", "prune default")
    until(lambda: shop.records.count() == 0)
    assert len(shop.notes("batch")) == 3


def test_migrate_locks_no_table_of_a_complete_store(new_project, postgres_url):
    shop = new_project(postgres_url)
    database = shop.settings["DATABASES"]["default"]
    database["OPTIONS"] = {"options": "-c lock_timeout=1"}
    shop.configure()
    shop.migrate().call_command("migrate", "clusterkit", "0001", verbosity=0)
    versions = shop.query("delete from ck_state returning kind, key")
    place = {"host": database["HOST"], "port": database["PORT"], "user": "postgres"}
    with psycopg.connect(dbname=database["NAME"], **place) as other:
        other.execute("lock ck_post, ck_task, ck_answer in row exclusive mode")
        assert "0002_store... OK" in shop.manage("migrate")
    assert sorted(shop.query("select kind, key from ck_state")) == sorted(versions)


@Promise("django-task-survives")
def test_a_worker_dies_with_a_host_that_has_forked(new_project):
    shop = new_project().migrate()
    shop.write("forks.py", FORKS)
    host = shop.host(words=["run", "--port", "0", "--actor", "forks=forks:Forks"])
    shop.jobs.hold.enqueue("held")
    worker = shop.begun("held")["pid"]
    shop.cli(host, "call", "forks", "fork")
    host.kill()
    until(lambda: not is_alive(worker))
    assert is_alive(shop.notes("fork")[0]["child"])


def test_the_guard_outlasts_a_timeout_of_the_login_shell():
    from clusterkit.processes.group import _GUARD_IN_SHELL

    def start(script):
        variables = os.environ | {"TMOUT": "1"}
        command = [shutil.which("bash"), "-c", script]
        return Popen(command, stdin=PIPE, env=variables, process_group=0)

    # The second shell starts later, and waits twice, so the guard's time has passed by its end.
    with start(_GUARD_IN_SHELL) as guard, start("read line; read line") as clock:
        clock.wait(60)
        assert guard.poll() is None
    assert guard.returncode == -signal.SIGKILL


@pytest.mark.skipif(
    not hasattr(os, "O_PATH"), reason="only Linux can open such a folder"
)
def test_a_worker_need_not_list_its_folder(new_project):
    shop = new_project(queues=ONE_WORKER).migrate()
    # Root may list any folder, unless it gives these rights up.
    drop = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"]
    if os.geteuid() == 0 and not shutil.which("setpriv"):
        pytest.skip("root needs setpriv for this")
    (home := shop.folder / "home").mkdir(0o111)
    command = [sys.executable, shop.folder / "manage.py", "clusterkit", "run"]
    command = [
        *drop * (os.geteuid() == 0),
        *command,
        "--host",
        "127.0.0.1",
        "--port",
        "0",
    ]
    with Popen(command, cwd=home, env=shop.environment) as host:
        try:
            assert outcome(shop.jobs.echo.enqueue()) == DONE
        finally:
            host.kill()
            home.chmod(0o700)
