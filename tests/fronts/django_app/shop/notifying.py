"""Ways to enqueue, for the tests of notices. The clock of the notices moves only by `tick`."""

from contextlib import suppress
from datetime import timedelta

from django.db import connections, transaction
from django.test import TestCase
from django.utils import timezone

from clusterkit.django.records import notices
from shop.jobs import echo

DB = "queue"
_now = [0]
notices.monotonic = lambda: _now[0]


def tick():
    _now[0] += 1


def run(sql):
    with connections[DB].cursor() as cursor:
        cursor.execute(sql)


def alone():
    echo.enqueue()


def in_two_queues():
    for name in "default", "mail", "default", "mail":
        echo.using(queue_name=name).enqueue()


def in_a_transaction_of_another_database():
    with transaction.atomic():
        echo.enqueue()


def in_a_long_transaction():
    with transaction.atomic(DB):
        for _ in range(3):
            tick()
            for _ in range(5):
                echo.enqueue()
        assert len(connections[DB].run_on_commit) == 3


def for_later():
    echo.using(run_after=timezone.now() + timedelta(days=1)).enqueue()


def after_a_rollback():
    with suppress(ZeroDivisionError), transaction.atomic(DB):
        echo.using(queue_name="mail").enqueue()
        raise ZeroDivisionError
    echo.enqueue()


def in_two_phases():
    with transaction.atomic(DB):
        echo.enqueue()
        run("prepare transaction 'order'")
    run("commit prepared 'order'")


def without_the_right_to_notify():
    run("create role web; grant insert on clusterkit_taskrecord to web")
    run("revoke all on function pg_notify from public; set role web")
    echo.enqueue()
    run("reset role")


def without_autocommit():
    transaction.set_autocommit(False, DB)
    echo.enqueue()
    transaction.commit(DB)
    assert not connections[DB].run_on_commit
    transaction.set_autocommit(True, DB)


def _after(callback):
    with transaction.atomic(DB):
        transaction.on_commit(callback, DB)
        echo.enqueue()


def after_a_callback_that_closes():
    _after(connections[DB].close)


def after_a_callback_that_begins():
    _after(lambda: run("begin"))
    run("commit")


def after_a_callback_that_ends_autocommit():
    _after(lambda: transaction.set_autocommit(False, DB))
    transaction.set_autocommit(True, DB)  # raises inside a transaction


def on_a_connection_that_then_breaks():
    def end_session():
        pid = connections[DB].connection.info.backend_pid
        other = connections.create_connection(DB)
        other.cursor().execute("select pg_terminate_backend(%s, 60000)", [pid])
        other.close()

    _after(end_session)
    connections[DB].close()


def after_a_test_case():
    class Test(TestCase):
        databases = frozenset({DB})

        def runTest(self):  # noqa: N802
            with self.captureOnCommitCallbacks(using=DB) as callbacks:
                echo.enqueue()
            assert not callbacks

    Test.setUpClass()
    try:
        Test().debug()
    finally:
        Test.tearDownClass()
        Test.doClassCleanups()
    echo.enqueue()
