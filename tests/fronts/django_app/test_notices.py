"""The notices by which `enqueue` wakes the hosts, on a real PostgreSQL."""

from tests.fronts.django_app.projects import DONE, Project, database_at, outcome, until
from tests.store.postgres import Postgres

DEFAULT, MAIL = "enqueued tasks.default", "enqueued tasks.mail"
# For each function of `shop/notifying.py`: the tasks that it stores, and its notices.
WAYS = {
    "alone": (1, [DEFAULT]),
    "in_two_queues": (4, [DEFAULT, MAIL]),
    "in_a_transaction_of_another_database": (1, [DEFAULT]),
    "in_a_long_transaction": (15, [DEFAULT]),
    "for_later": (1, []),
    "after_a_rollback": (1, [DEFAULT]),
    "in_two_phases": (1, [DEFAULT]),
    "without_the_right_to_notify": (1, []),
    "without_autocommit": (1, []),
    "after_a_callback_that_closes": (1, []),
    "after_a_callback_that_begins": (1, []),
    "after_a_callback_that_ends_autocommit": (1, []),
    "on_a_connection_that_then_breaks": (1, []),
    "after_a_test_case": (1, [DEFAULT]),
}
BLIND_POLL = """
from clusterkit.django import dispatcher
dispatcher.count_due = lambda asked, _: [(0, 0)] * len(asked)
"""


def test_no_way_to_enqueue_suffers_from_the_notice(postgres, tmp_path):
    import psycopg

    with Postgres(postgres.programs) as server:
        server.execute("alter system set max_prepared_transactions = 1")
        server.stop()
        server.start()
        queue = database_at(server.fresh_url())
        settings = {
            "DATABASES": {"default": database_at(tmp_path / "own.db"), "queue": queue},
            "DATABASE_ROUTERS": ["shop.support.Router"],
        }
        with (
            Project(tmp_path / "shop", None, ["default", "mail"], **settings) as shop,
            psycopg.connect(server.url(), dbname=queue["NAME"], autocommit=True) as ear,
        ):
            ways = shop.migrate(database="queue").module("shop.notifying")
            heard, found = [], {}
            ear.add_notify_handler(lambda notice: heard.append(notice.payload))
            ear.execute("listen ck_notice")
            for name in WAYS:
                before = shop.records.using("queue").count()
                ways.tick()
                getattr(ways, name)()
                ear.execute("notify ck_notice, 'end'")
                until(lambda: ear.execute("select") and "end" in heard)
                found[name] = shop.records.using("queue").count() - before, heard[:-1]
                heard.clear()
    assert found == WAYS


def test_a_notice_starts_a_task_also_after_the_host_has_lost_its_listener(
    new_project, postgres, postgres_url
):
    shop = new_project(postgres_url).migrate()
    shop.write("blind_poll.py", BLIND_POLL)
    shop.configure(INSTALLED_APPS=[*shop.settings["INSTALLED_APPS"], "blind_poll"])
    shop.host()
    listeners = """select pid from pg_stat_activity
        where datname = current_database() and query = 'listen ck_notice' and state = 'idle'"""
    for _ in range(2):
        [(pid,)] = until(lambda: shop.query(listeners))
        first = shop.jobs.echo.enqueue()
        # A notice may be dropped, as when the host is still starting.
        until(
            lambda it=first: shop.jobs.echo.enqueue() and (it.refresh() or it.attempts)
        )
        assert outcome(first) == DONE
        postgres.execute(f"select pg_terminate_backend({pid}, 60000)")
