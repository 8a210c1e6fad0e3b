"""What the tests need inside the project, beside its tasks."""

import sqlite3
from contextlib import closing, suppress
from threading import Thread
from types import new_class
from uuid import uuid4

from asgiref.sync import async_to_sync
from django.core import checks
from django.core.servers.basehttp import ThreadedWSGIServer, WSGIRequestHandler
from django.db import connection, connections, transaction
from django.test import override_settings


class Router:
    """Keeps clusterkit in the database `queue`."""

    def db_for_write(self, model, **_):
        return "queue" if model._meta.app_label == "clusterkit" else None

    def allow_migrate(self, db, app_label, **_):
        return (db == "queue") == (app_label == "clusterkit")


class HistoryReplica:
    """Reads the admin's history from a database that does not exist."""

    def db_for_read(self, model, **_):
        return "replica" if model._meta.app_label == "admin" else None


def awaited(function, *args):
    return async_to_sync(function)(*args)


def problems(**settings):
    """Return the messages of the system checks under other settings."""
    with override_settings(**settings):
        return [f"{it.id}: {it.msg} {it.hint or ''}" for it in checks.run_checks()]


def store_schema():
    """Return the columns, constraints and indexes of the store's tables."""
    look = connection.introspection
    with connection.cursor() as cursor:
        return {
            table.name: {
                "columns": sorted(
                    repr((it.name, it.type_code, it.null_ok, it.default))
                    for it in look.get_table_description(cursor, table.name)
                ),
                "constraints": sorted(
                    map(repr, look.get_constraints(cursor, table.name).items())
                ),
            }
            for table in look.get_table_list(cursor)
            if table.name.startswith("ck_") and table.type == "t"
        }


def serve_http():
    """Serve the project as `runserver` does, and return its address."""
    from django.contrib.staticfiles.handlers import StaticFilesHandler
    from django.core.wsgi import get_wsgi_application

    server = ThreadedWSGIServer(("127.0.0.1", 0), WSGIRequestHandler)
    server.set_app(StaticFilesHandler(get_wsgi_application()))
    Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def add_finished(count, when):
    """Store the records of tasks that have finished at some time."""
    from clusterkit.django.models import TaskRecord

    fields = {"backend": "default", "priority": 0, "status": "SUCCESSFUL"}
    TaskRecord.objects.bulk_create(
        TaskRecord(id=uuid4(), finished_at=when, **fields) for _ in range(count)
    )


def enqueue_each(task, names, *args):
    """Enqueue a batch in one transaction, and return its ids."""
    with transaction.atomic():
        return [task.enqueue(name, *args).id for name in names]


def give_posts():
    """Store each task of the default queue as a post and a record without `due`."""
    from clusterkit import blocking
    from clusterkit.django.database import database, records
    from clusterkit.django.queued_task import QueuedTask

    cls = new_class("QueuedTask", (QueuedTask,), {"kind": "tasks.default"})
    with transaction.atomic():
        records().update(due=None)
        for record in records():
            task = blocking.using(database()).entity(cls, record.id)
            task.post(QueuedTask.run, record.path, 1, record.run_after)


def enqueue_beside_a_writer(task):
    """Let another connection to SQLite try to write before each statement of an enqueue."""

    def write_first(execute, *args):
        with suppress(sqlite3.OperationalError):  # the enqueue has the lock
            other.execute("pragma user_version = 1")
        return execute(*args)

    with closing(sqlite3.connect(connection.settings_dict["NAME"], timeout=0)) as other:
        other.execute("pragma journal_mode = wal").fetchall()
        with connection.execute_wrapper(write_first):
            task.enqueue()


def connect_without_max_age():
    """Open and return this thread's connection, as if `CONN_MAX_AGE` were None."""
    connection.ensure_connection()
    connection.close_at = None
    return connections["default"]
