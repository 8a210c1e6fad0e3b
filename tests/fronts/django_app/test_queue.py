"""The table of records as a queue, with real workers on real databases."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from tests.fronts.django_app.projects import (
    DONE,
    ONE_WORKER,
    finished,
    is_alive,
    outcome,
    starts,
    status,
    tasks_with,
    until,
    wait_until_it_works,
)
from tests.promises import Promise

DAY = timedelta(days=1)
OWN_LIMIT = """
import trio
from clusterkit import DurableEntity, Limit, TaskRun, saga
async def work() -> None:
    await trio.sleep_forever()
class Own(DurableEntity[None], kind="own"):
    @saga(public=True)
    async def go(self, run: TaskRun) -> None:
        await run.step("work", work, limit=Limit("own", concurrency=1))
"""
SET_ROLE = """
from django.db.backends.signals import connection_created
def set_role(connection, **_):
    connection.cursor().execute("set role {}")
connection_created.connect(set_role)
"""


def enqueue_each(shop, task, names):
    return shop.module("shop.support").enqueue_each(task, [*names])


def keys(tasks):
    return [task["key"] for task in tasks]


def backdate(shop, result, age):
    """Change a task's record as if the time `age` had passed."""
    record = shop.records.get(id=result.id)
    rows = shop.records.filter(id=result.id)
    rows.update(run_after=record.run_after and record.run_after - age)  # sets `due`
    rows.update(
        due=record.due - age // timedelta(microseconds=1),
        enqueued_at=record.enqueued_at - age,
    )


@Promise("django-task-order")
def test_tasks_start_by_priority_and_then_as_they_became_due(new_project, store_url):
    shop = new_project(store_url, ONE_WORKER).migrate()
    shop.host()
    mail, now = shop.jobs.mail, datetime.now(UTC)
    # Behind a future task of a higher priority, PostgreSQL uses another statement.
    for future_priority in -100, 100:
        shop.write("notes", "")
        mail.using(priority=future_priority, run_after=now + DAY).enqueue("future")
        with shop.module("django.db.transaction").atomic():
            last = mail.using(priority=-100).enqueue("low")
            enqueue_each(shop, mail, range(3))
            mail.using(run_after=now - DAY).enqueue("past")
            mail.using(priority=1).enqueue("high")
            mail.using(priority=2).enqueue("higher")
        finished(last)
        assert [*starts(shop)] == ["higher", "high", 0, 1, 2, "past", "low"]


@Promise("django-task-order")
def test_a_deferred_task_takes_its_place_when_it_is_due(new_project, store_url):
    shop = new_project(store_url, ONE_WORKER).migrate()
    shop.host()
    mail, now = shop.jobs.mail, datetime.now(UTC)
    # PostgreSQL has a quicker statement for a function that the worker has run before,
    # except behind a future task of a higher priority.
    finished(mail.enqueue("warm"))
    for future_priority in -100, 100:
        shop.write("notes", "")
        mail.using(priority=future_priority, run_after=now + DAY).enqueue("future")
        with shop.module("django.db.transaction").atomic():
            results = [
                mail.using(run_after=now + 2 * DAY).enqueue("in two days"),
                mail.using(run_after=now + DAY).enqueue("tomorrow"),
                mail.enqueue("at once"),
            ]
            for result in results:
                backdate(shop, result, 3 * DAY)
        assert [*map(outcome, results)] == [DONE] * 3
        assert [*starts(shop)] == ["at once", "tomorrow", "in two days"]


@Promise("django-task-order")
def test_a_locked_record_is_passed_over(new_project, postgres_url):
    shop = new_project(postgres_url, ONE_WORKER).migrate()
    locked, *_ = map(shop.jobs.mail.enqueue, ["locked", "second", "third"])
    with shop.module("django.db.transaction").atomic():
        shop.records.select_for_update().get(id=locked.id)
        shop.host()
        shop.begun("third")
    assert (outcome(locked), [*starts(shop)]) == (DONE, ["second", "third", "locked"])


def test_deleted_records_do_not_run_and_use_no_rate(new_project, store_url):
    shop = new_project(store_url, {"default": {"rate": (2, 3600)}}).migrate()
    ids = enqueue_each(shop, shop.jobs.mail, range(20))
    shop.records.filter(id__in=ids[:-1]).delete()
    shop.host()
    shop.begun(19)
    assert outcome(shop.jobs.mail.enqueue("next")) == DONE
    assert starts(shop) == {19: 1, "next": 1}


def test_a_task_whose_record_is_deleted_goes_on_until_a_cancel(new_project, store_url):
    shop = new_project(store_url, {"default": {"per_host": 3}}).migrate()
    names = "spared", "deleted", "kept"
    ids = enqueue_each(shop, shop.jobs.hold, names)
    shop.host("one")
    workers = [shop.begun(name)["pid"] for name in names]
    shop.records.filter(id__in=ids[:2]).delete()
    wait_until_it_works(shop, two := shop.host("two"))
    until(lambda: keys(shop.data(two, "tasks")["tasks"]) == sorted(ids))
    assert all(map(is_alive, workers))
    for key in ids[1:]:
        shop.cli(two, "tasks", "cancel", "--of", f"tasks.default/{key}")
    until(lambda: not any(map(is_alive, workers[1:])))
    shop.release()
    until(lambda: not shop.data(two, "tasks")["tasks"])
    assert [note["name"] for note in shop.notes("end")] == ["spared"]
    assert shop.records.filter(id__in=ids).get().status == "FAILED"


def test_a_second_miss_puts_off_the_tasks_that_missed_alike(new_project, store_url):
    shop = new_project(store_url).migrate()
    host = shop.host()  # on SQLite, its first slot adds the table of pauses
    wait_until_it_works(shop, host)
    host.terminate(), host.wait(60)
    table, attempt, options = (
        shop.module(f"clusterkit.django.{it}")
        for it in ("records.table", "attempt", "options")
    )
    queue = options.read_queues()["tasks.default"].name

    def miss(error="gone"):
        attempt.save_miss(table.claim_next(queue, "one 1/1"), ImportError(error))

    def column(name):
        return [getattr(shop.records.get(id=key), name) for key in ids]

    ids = enqueue_each(shop, shop.jobs.mail, range(4))
    ids += [shop.jobs.echo.enqueue().id, shop.jobs.mail.enqueue("untried").id]
    for error in "gone", "gone", "gone", "another error", "gone":
        miss(error)
    assert column("misses") == [1, 1, 1, 1, 1, None]
    shop.records.update(due=1)
    miss()
    assert column("misses") == [2, 2, 2, 1, 1, None]
    assert [due > 1 for due in column("due")] == [True] * 3 + [False] * 3
    assert column("worker_ids") == ["[]"] * 6


def test_commands_list_retry_and_cancel_the_records(new_project, store_url):
    shop = new_project(store_url, ["default", "mail", "unserved"]).migrate()
    jobs = shop.jobs
    failed, pausing = jobs.flaky.enqueue(1), jobs.postpone.enqueue(1, 3600)
    jobs.echo.using(queue_name="unserved").enqueue()
    shop.configure(TASKS=tasks_with(["default", "mail"]))
    host = shop.host()
    finished(failed), until(lambda: status(pausing) == "READY" and pausing.attempts)
    shop.cli(host, "limits", "pause", "tasks.mail", "--yes")
    batch = enqueue_each(shop, jobs.mail.using(queue_name="mail"), range(120))

    limits = {it["name"]: it for it in shop.data(host, "limits")["limits"]}
    mail, unserved = limits["tasks.mail"], limits["tasks.unserved"]
    assert (mail["waiting"], mail["paused"], mail["stalled"]) == (120, True, 0)
    assert (unserved["waiting"], unserved["stalled"] > 0) == (1, True)

    pages = [shop.data(host, "tasks", "--limit", "50")]
    while after := pages[-1]["after"]:
        pages.append(shop.data(host, "tasks", "--limit", "50", "--after", after))
    every = [pausing.id, *sorted(batch)]
    assert [keys(it["tasks"]) for it in pages] == [
        every[:50],
        every[50:100],
        every[100:],
    ]
    groups = shop.data(host, "tasks", "groups")["groups"]
    assert sorted(group["count"] for group in groups) == [1, 1, 120]

    assert "120" in shop.cli(
        host, "tasks", "cancel", "--of", "tasks.mail", "--all", "-y"
    )
    assert shop.records.filter(queue_name="mail", status="FAILED").count() == 120
    listed = shop.data(host, "tasks", "--failed")
    assert (keys(listed["tasks"]), keys(listed["outcomes"])) == (
        [pausing.id],
        [failed.id],
    )
    assert "OSError: no route" in str(listed["outcomes"])

    shop.cli(host, "tasks", "retry", "--of", "tasks.default")
    assert outcome(pausing) == ("SUCCESSFUL", 2, ["RetryAfter"])
    assert shop.records.filter(id__in=batch[:2]).retry() == 2
    shop.cli(host, "limits", "resume", "tasks.mail")
    until(lambda: shop.unfinished() == 1)
    assert starts(shop) == {0: 1, 1: 1}


def test_a_cancel_of_all_counts_a_record_that_was_locked(new_project, postgres_url):
    shop = new_project(postgres_url).migrate()
    later = shop.jobs.mail.using(run_after=datetime.now(UTC) + DAY)
    ids, host = enqueue_each(shop, later, range(17)), shop.host()
    words = "tasks", "cancel", "--of", "tasks.default", "--all", "--yes"
    with shop.module("django.db.transaction").atomic():
        shop.records.select_for_update().get(id=min(ids))
        command = shop.spawn("cancel", "clusterkit", "-p", host.port, *words)
        until(lambda: shop.unfinished() == 1)
    assert (command.wait(60), shop.unfinished()) == (0, 0)
    assert '"changed": 17}' in shop.read("cancel.log")


@pytest.mark.parametrize("lost", ["answer", "worker"])
def test_a_fault_after_any_write_runs_each_task_once(new_project, postgres_url, lost):
    """A new worker writes three times for its first task, and twice for its second."""
    queues = {f"queue{n}": {"per_host": 1} for n in range(5)}
    shop = new_project(postgres_url, queues | ONE_WORKER).migrate()
    shop.write("settings.py", f"{shop.read('settings.py')}\nimport shop.faults")
    shop.host()
    for writes, queue in enumerate(queues):
        shop.write("faults", json.dumps([None] * writes + [lost]))
        enqueue_each(shop, shop.jobs.mail.using(queue_name=queue), "abc")
        until(lambda: not shop.unfinished())
        assert shop.read("faults") == "[]"
    assert starts(shop) == dict.fromkeys("abc", 5)
    assert shop.records.filter(status="SUCCESSFUL").count() == 15


@pytest.mark.parametrize("by", ["option", "signal"])
def test_an_assumed_role_needs_the_pauses_and_its_login_no_records(
    new_project, postgres, by
):
    shop = new_project(postgres.fresh_url(), ONE_WORKER).migrate()
    role, login = postgres.fresh_name(), postgres.fresh_name()
    shop.query(f"""create role {role}; create role {login} login noinherit in role {role};
        grant all on all tables in schema public to {login};
        grant all on all sequences in schema public to {login};
        revoke all on clusterkit_taskrecord from {login};
        grant all on clusterkit_taskrecord to {role}""")
    shop.settings["DATABASES"]["default"] |= {
        "USER": login,
        "OPTIONS": {"assume_role": role} if by == "option" else {},
    }
    shop.configure()
    if by == "signal":
        shop.write("settings.py", shop.read("settings.py") + SET_ROLE.format(role))
    remedy = f"grant select on ck_limit_pause to {role}"
    words = "run", "one", "--host", "127.0.0.1", "--port", "0"
    assert remedy in shop.manage("clusterkit", *words, status=2)
    shop.query(remedy)
    long, behind = shop.jobs.hold.enqueue("long"), shop.jobs.echo.enqueue()
    host = shop.host()
    shop.begun("long")
    assert [it["waiting"] for it in shop.data(host, "limits")["limits"]] == [1]
    shop.cli(host, "tasks", "cancel", "--of", f"tasks.default/{long.id}")
    assert (outcome(behind), status(long)) == (DONE, "FAILED")
    assert "permission denied" not in shop.read("one.log")


def test_each_task_runs_once_behind_a_pooler_with_serializable_transactions(
    new_project, postgres, pgbouncer
):
    shop = new_project(pgbouncer.fresh_url(), {"default": {"per_host": 2}})
    name = shop.settings["DATABASES"]["default"]["NAME"]
    postgres.execute(
        f"alter database {name} set default_transaction_isolation = serializable"
    )
    cancelled, _ = enqueue_each(shop.migrate(), shop.jobs.hold, ["cancelled", "killed"])
    one = shop.host("one")
    workers = [shop.begun(name)["pid"] for name in ("cancelled", "killed")]
    wait_until_it_works(shop, two := shop.host("two"))
    shop.cli(two, "tasks", "cancel", "--of", f"tasks.default/{cancelled}")
    until(lambda: not is_alive(workers[0]))
    one.kill(), one.wait()
    until(lambda: not is_alive(workers[1]))
    shop.release()
    shop.host("three")
    enqueue_each(shop, shop.jobs.mail, range(300))
    until(lambda: len(shop.notes("begin")) >= 303 and not shop.unfinished())
    assert starts(shop) == dict.fromkeys([*range(300), "cancelled"], 1) | {"killed": 2}
    for name in "two", "three":
        assert "task_record_waits" not in shop.read(f"{name}.log")


def test_views_can_write_to_sqlite_while_a_backlog_is_worked_off(new_project):
    shop = new_project()
    del shop.settings["DATABASES"]["default"]["OPTIONS"]["timeout"]
    shop.configure()
    enqueue_each(shop.migrate(), shop.jobs.mail, range(2000))
    shop.host()
    orders = shop.module("shop.models").Order.objects
    until(lambda: orders.create() and not shop.unfinished())
    assert starts(shop) == dict.fromkeys(range(2000), 1)
    assert "store_down" not in shop.read("one.log")


def test_another_writer_fails_no_enqueue_on_sqlite_without_options(new_project):
    shop = new_project()
    del shop.settings["DATABASES"]["default"]["OPTIONS"]
    shop.configure()
    shop.migrate().module("shop.support").enqueue_beside_a_writer(shop.jobs.echo)
    assert shop.stored() == 1


def test_a_role_that_may_only_insert_records_can_enqueue(new_project, postgres):
    shop, role = new_project(postgres.fresh_url()).migrate(), postgres.fresh_name()
    shop.query(f"""create role {role}; grant insert on clusterkit_taskrecord to {role};
        set role {role}""")
    assert shop.jobs.echo.enqueue().status == "READY"


def test_the_pause_of_another_limit_does_not_read_the_records(
    new_project, postgres_url
):
    shop = new_project(postgres_url).migrate()
    shop.write("own.py", OWN_LIMIT)
    words = "run", "one", "--host", "127.0.0.1", "--port", "0", "--entity", "own:Own"
    host = shop.host(words=words)
    shop.cli(host, "cast", "own/1", "go")
    until(lambda: shop.query("select 1 from ck_wait"))
    shop.call_command("migrate", "clusterkit", "0002")  # so that such a read fails
    shop.cli(host, "limits", "pause", "own")
    assert shop.query("select 1 from ck_limit_pause")


def test_the_thread_of_a_shift_keeps_no_connection(idle):
    run = idle.module("clusterkit.django.threads").in_own_thread
    connect = idle.module("shop.support").connect_without_max_age
    assert idle.module("trio").run(run, connect).connection is None


def test_a_miss_does_not_scan_the_failing_records_for_each_task(
    new_project, postgres_url
):
    """Before a bad deploy, the statistics say that no record has a problem."""
    shop = new_project(postgres_url).migrate()
    shop.module("shop.support").add_finished(3000, None)
    shop.query("alter table clusterkit_taskrecord set (autovacuum_enabled = off)")
    shop.records.update(status="READY", due=1, queue_name="default", path="gone.job")
    shop.query("analyze clusterkit_taskrecord")
    shop.records.update(problem="gone", misses=1)
    record = shop.records.first()
    sql = "select pg_stat_get_xact_numscans('clusterkit_task_failing'::regclass)"
    with shop.module("django.db.transaction").atomic():
        before = shop.query(sql)
        shop.module("clusterkit.django.records.table").put_off_alike(record, 1)
        assert shop.query(sql) == before
    assert shop.records.filter(misses=2).count() == 200


def test_a_reload_lets_a_running_task_finish(new_project):
    shop = new_project().migrate()
    result = shop.jobs.hold.enqueue("long")
    host = shop.spawn("one", "clusterkit", "run", "one", "--port", "0", "--reload")
    shop.begun("long")
    shop.configure(EDITED=True)
    until(
        lambda: (
            not shop.query("select 1 from ck_state where kind = '_host' and key > ''")
        )
    )
    shop.manage("check")  # a host that does not wait would exit meanwhile
    shop.release()
    assert outcome(result) == DONE
    host.terminate(), host.wait()


def test_a_locked_record_holds_up_no_other_takeover(new_project, postgres_url):
    shop = new_project(postgres_url).migrate()
    enqueue_each(shop, shop.jobs.mail, range(20))
    shop.module("shop.support").give_posts()
    with shop.module("django.db.transaction").atomic():
        shop.records.select_for_update().first()
        shop.host()
        until(lambda: len(shop.notes("begin")) == 19)
    until(lambda: not shop.unfinished())
    assert starts(shop) == dict.fromkeys(range(20), 1)
