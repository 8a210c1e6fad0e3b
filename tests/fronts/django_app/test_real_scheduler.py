"""The option `schedule` on real hosts. `virtual/` has its edges, and drawn histories."""

import json
import signal
import time
from datetime import timedelta
from itertools import pairwise
from statistics import median

import pytest

from tests.fronts.django_app.projects import finished, tasks_with, until
from tests.promises import Promise


def entry(task, *args, every=1, **more):
    path = f"shop.jobs.{task}"
    return {"task": path, "every": every, "queue_name": "default", "args": args} | more


def host_with(shop, name, **schedule):
    shop.configure(
        TASKS=tasks_with(["default", "mail"], OPTIONS={"schedule": schedule})
    )
    return shop.host(name)


def rows(shop, name):
    """Return the records whose only argument is this name, in the order of their times."""
    found = shop.records.filter(args=json.dumps([name])).order_by("run_after")
    return shop.module("builtins").list(found.values())


def dues(shop, name):
    return [row["run_after"].timestamp() for row in rows(shop, name)]


def wait_for_later_time(shop, name, seconds=0):
    """Wait for a record whose time is still more than some seconds ahead."""
    moment = time.time() + seconds
    until(lambda: any(due > moment for due in dues(shop, name)))


def stop(host):
    host.terminate()
    assert host.wait(60) == 0


@Promise("schedule-time-once")
def test_two_hosts_give_a_time_one_record_across_a_crash_of_the_database(
    new_project, postgres, postgres_url
):
    shop = new_project(postgres_url).migrate()
    first, _ = (host_with(shop, n, tick=entry("mail", "tick")) for n in ("one", "two"))
    wait_for_later_time(shop, "tick", 2)
    shop.module("django.db").connection.close()
    postgres.stop(signal.SIGQUIT)
    postgres.start()
    wait_for_later_time(shop, "tick")
    stop(first)
    wait_for_later_time(shop, "tick")
    times = dues(shop, "tick")
    assert len(times) == len({*times})


@Promise("schedule-time-once")
def test_inserts_that_wait_for_a_lock_take_one_connection(new_project, postgres_url):
    shop, names = new_project(postgres_url).migrate(), "abcdef"
    waiting = """select count(*) from pg_locks where not granted
    and relation = 'clusterkit_taskrecord'::regclass"""
    with shop.module("django.db.transaction").atomic():
        shop.query("lock clusterkit_taskrecord in share mode")  # as `create index` does
        host_with(shop, "one", **{name: entry("mail", name) for name in names})
        until(lambda: shop.read("one.log").count("job_started") >= len(names))
        until(lambda: shop.query(waiting)[0][0])
        # An insert that the host has given up may still wait beside the next.
        assert median(shop.query(waiting)[0][0] for _ in range(25)) <= 1
    unlocked = time.time()
    until(lambda: all(max(dues(shop, name), default=0) > unlocked for name in names))
    for name in names:
        times = dues(shop, name)
        assert len(times) == len({*times})


@Promise("schedule-no-overlap")
def test_a_task_that_hangs_holds_only_its_own_entry_up(new_project, postgres_url):
    shop = new_project(postgres_url).migrate()
    host_with(shop, "one", slow=entry("hold", "slow"), tick=entry("mail", "tick"))
    shop.begun("slow")
    wait_for_later_time(shop, "tick", 2)
    [held] = rows(shop, "slow")
    key = shop.module("builtins").str(held["id"])
    line = f"schedule_waits job=slow entity=tasks.default/{key}"
    until(lambda: line in shop.read("one.log"))
    shop.release("slow")
    wait_for_later_time(shop, "slow")
    for first, second in pairwise(rows(shop, "slow")):
        assert first["finished_at"] <= second["enqueued_at"]


@Promise(
    "schedule-follows-settings", "schedule-keeps-identity", "schedule-makes-up-latest"
)
def test_a_deploy_adds_removes_and_moves_entries(new_project, postgres_url):
    shop = new_project(postgres_url).migrate()
    old = {"gone": entry("mail", "gone"), "moved": entry("mail", "moved")}
    host = host_with(shop, "old", **old)
    wait_for_later_time(shop, "moved")
    stop(host)
    stopped, gone = time.time(), dues(shop, "gone")
    until(lambda: time.time() > stopped + 2)  # so that times are missed
    started = time.time()
    moved = entry("work", "moved", queue_name="mail")
    host_with(shop, "new", moved=moved, added=entry("mail", "added"))
    for name in "added", "moved":
        wait_for_later_time(shop, name)
    assert dues(shop, "gone") == gone
    assert dues(shop, "added")[0] > started
    assert not [due for due in dues(shop, "moved") if stopped < due < started - 1]
    assert "job_missed" in shop.read("new.log")
    last = rows(shop, "moved")[-1]
    assert (last["path"], last["queue_name"]) == (moved["task"], "mail")


@pytest.mark.parametrize("use_tz", [True, False])
def test_a_task_gets_the_arguments_and_the_time_of_its_entry(
    new_project, store_url, use_tz
):
    shop = new_project(store_url, USE_TZ=use_tz).migrate()
    echo = entry("echo", "größe", (1, None), kwargs={"to": "50%"}, priority=7)
    host_with(
        shop, "one", **{"Sync: 100% 'EU'": echo | {"every": timedelta(seconds=1)}}
    )
    now = shop.module("django.utils.timezone").now
    record = until(shop.records.order_by("run_after").first)
    result = finished(shop.jobs.echo.get_result(record.id))
    assert result.return_value == [["größe", [1, None]], {"to": "50%"}]
    assert result.task.priority == 7
    assert result.task.run_after.microsecond == 0
    for moment in result.task.run_after, result.enqueued_at:
        assert abs(now() - moment) < timedelta(hours=1)  # Tokyo is nine from UTC


def test_200_entries_that_are_due_together_cause_no_outage(new_project, store_url):
    shop = new_project(store_url).migrate()
    schedule = {f"customer {n}": entry("echo", n, every=5) for n in range(200)}
    for name in "one", "two":
        host_with(shop, name, **schedule)
    now = shop.module("django.utils.timezone").now()
    enqueued = shop.records.filter(run_after__gt=now).values("args").distinct()
    until(lambda: enqueued.count() == 200)
    assert "store_down" not in shop.read("one.log") + shop.read("two.log")


@Promise("schedule-no-overlap")
def test_a_record_of_the_former_function_holds_its_entry_up_until_it_cannot_begin(
    new_project, store_url
):
    shop = new_project(store_url).migrate()
    host = host_with(shop, "old", sync=entry("mail", "sync"))
    shop.cli(host, "limits", "pause", "tasks.default", "--yes")
    until(lambda: "schedule_waits" in shop.read("old.log") and shop.unfinished())
    stop(host)
    shop.records.filter(finished_at=None).update(path="shop.jobs.gone")
    host = host_with(shop, "new", sync=entry("mail", "sync"))
    until(lambda: "schedule_waits" in shop.read("new.log"))
    assert shop.unfinished() == 1
    shop.cli(host, "limits", "resume", "tasks.default")
    wait_for_later_time(shop, "sync")


@Promise("schedule-returns")
def test_a_removed_entry_loses_its_times_also_across_a_rollback(
    new_project, store_url, previous_release
):
    shop = new_project(store_url).migrate()
    old, names = shop.on_release(previous_release), "select key from ck_state"
    host = host_with(shop, "first", news=entry("mail", "news"))
    until(lambda: shop.query(f"{names} where kind = '_entry'"))
    beside = old.host("beside")
    wait_for_later_time(shop, "news")
    stop(host)
    wait_for_later_time(shop, "news")
    assert '"ok": true' in old.manage("clusterkit", "store", "check")
    assert "_entry" not in shop.read("beside.log")
    stop(beside)
    assert shop.query(f"{names} where kind = '_entry'") == [("news",)]

    shop.configure(TASKS=tasks_with(["default"]))
    hurry = "import clusterkit.django.schedule.removed_entries as it; it.CHECK = 0.05"
    shop.write("shop/models.py", f"{shop.read('shop/models.py')}\n{hurry}")
    host = shop.host("without")
    until(lambda: not shop.data(host, "jobs", "list", "news")["jobs"][0]["due"])
