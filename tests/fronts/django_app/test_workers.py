"""Whatever happens to a worker process, only its own task notices."""

import os
import signal
from functools import partial

from tests.fronts.django_app.projects import (
    DONE,
    ONE_WORKER,
    finished,
    is_alive,
    outcome,
    status,
    until,
)
from tests.promises import Promise

SLOW_MODULE = """
import os
from shop import jobs
if "clusterkit.django.worker" in open("/proc/self/cmdline").read():
    jobs.hold.call("import")

@jobs.task
def score(): pass
"""


def wait_for_the_end_of(note):
    until(lambda: not is_alive(note["pid"]) and not is_alive(note["child"]))


@Promise("django-timeout-and-cancel-kill")
def test_a_timeout_and_a_cancel_kill_a_task_with_its_programs(new_project, store_url):
    queues = ONE_WORKER | {"hasty": {"timeout": 3}}
    shop = new_project(store_url, queues).migrate()
    cancelled = shop.jobs.hang_once.enqueue("cancelled")
    late = shop.jobs.hang_once.using(queue_name="hasty").enqueue("late")
    host = shop.host()
    note = shop.begun("cancelled")
    behind = shop.jobs.echo.enqueue()
    shop.cli(host, "tasks", "cancel", "--of", f"tasks.default/{cancelled.id}")
    assert outcome(cancelled) == ("FAILED", 1, ["CancelledError"])
    assert outcome(late) == ("FAILED", 1, ["TimeoutError"])
    wait_for_the_end_of(note)
    wait_for_the_end_of(shop.begun("late"))
    assert outcome(behind) == DONE
    for result in (cancelled, late):
        (note,) = until(partial(shop.notes, "task_finished", result.id))
        assert note["status"] == "FAILED"
        assert note["pid"] != host.pid  # a receiver must not stall the host


def test_the_death_of_a_busy_worker_is_a_failed_attempt_of_its_task_alone(
    new_project, store_url
):
    shop = new_project(
        store_url, {"default": {}, "mail": {"max_attempts": 2}}
    ).migrate()
    beside = shop.jobs.hold.enqueue("beside")
    once = shop.jobs.hang_once.enqueue("once")
    twice = shop.jobs.hang_once.using(queue_name="mail").enqueue("twice")
    shop.host()
    shop.begun("beside")
    for note in map(shop.begun, ["once", "twice"]):
        os.kill(note["pid"], signal.SIGKILL)
        wait_for_the_end_of(note)
    assert outcome(once) == ("FAILED", 1, ["ChildProcessError"])
    assert outcome(twice) == ("SUCCESSFUL", 2, ["ChildProcessError"])
    shop.release()
    assert outcome(beside) == DONE


def test_the_death_of_an_idle_worker_costs_no_attempt(new_project, store_url):
    shop = new_project(store_url, ONE_WORKER).migrate()
    shop.host()
    worker = finished(shop.jobs.mail.enqueue("first")).return_value
    os.kill(worker, signal.SIGKILL)
    until(lambda: not is_alive(worker))
    assert outcome(shop.jobs.mail.enqueue("second")) == DONE


def test_a_fork_does_not_hide_the_death_of_its_worker(new_project):
    shop = new_project(queues=ONE_WORKER).migrate()
    shop.host()
    result = shop.jobs.die_beside_a_fork.enqueue()
    assert outcome(result) == ("FAILED", 1, ["ChildProcessError"])
    wait_for_the_end_of(shop.begun("fork"))
    assert outcome(shop.jobs.echo.enqueue()) == DONE


def test_tasks_wait_while_a_half_copied_release_lets_no_worker_start(new_project):
    shop = new_project(queues={"default": {"per_host": 2}}).migrate()
    shop.host()
    apps = shop.settings["INSTALLED_APPS"]
    shop.configure(INSTALLED_APPS=[*apps, "not_copied_yet"])
    results = [shop.jobs.mail.enqueue(number) for number in range(3)]
    until(lambda: shop.read("one.log").count("ModuleNotFoundError") > len(results))
    shop.configure(INSTALLED_APPS=apps)
    assert [outcome(result) for result in results] == [DONE] * 3
    assert len(shop.notes("begin")) == 3


def test_a_worker_is_replaced_after_tasks_per_worker(new_project):
    queues = {"default": {"per_host": 1, "tasks_per_worker": 3}}
    shop = new_project(queues=queues).migrate()
    results = [shop.jobs.mail.enqueue(number) for number in range(7)]
    shop.host()
    assert [outcome(result) for result in results] == [DONE] * 7
    workers = [note["pid"] for note in shop.notes("begin")]
    assert [workers.count(pid) for pid in dict.fromkeys(workers)] == [3, 3, 1]
    assert not is_alive(workers[0])


def test_the_timeout_leaves_out_the_import_of_a_task(new_project):
    shop = new_project(queues={"default": {"timeout": 2}}).migrate()
    shop.write("shop/slow.py", SLOW_MODULE)
    shop.host()
    slow = shop.module("shop.slow").score.enqueue()
    shop.begun("import")
    # This one begins later, so its timeout shows that as much time has passed.
    assert outcome(shop.jobs.hold.enqueue("clock")) == ("FAILED", 1, ["TimeoutError"])
    shop.release("import")
    assert outcome(slow) == DONE


def test_the_error_of_a_task_at_a_shutdown_reaches_a_log_that_sends_in_batches(
    new_project,
):
    batch = {"class": "logging.handlers.MemoryHandler", "target": "file"}
    logging = {
        "version": 1,
        "disable_existing_loggers": False,
        "root": {"handlers": ["batch"], "level": "ERROR"},
        "handlers": {
            "file": {"class": "logging.FileHandler", "filename": "reports"},
            "batch": batch | {"capacity": 100, "flushLevel": 99},
        },
    }
    shop = new_project(LOGGING=logging).migrate()
    host = shop.host()
    result = shop.jobs.hold_and_fail.enqueue("export")
    shop.begun("export")
    host.terminate()
    shop.release()
    assert host.wait(60) == 0
    assert status(result) == "FAILED"
    assert 'raise ValueError("an invented error")' in shop.read("reports")


def test_with_djangos_pool_slow_tasks_do_not_starve_another_queue(
    new_project, postgres_url
):
    shop = new_project(postgres_url, ["default", "mail"])
    shop.settings["DATABASES"]["default"]["OPTIONS"] = {"pool": True}
    shop.configure()
    shop.migrate().host()
    for number in range(4):  # the size of that pool
        shop.jobs.hold.enqueue(number)
    until(lambda: len(shop.notes("begin")) == 4)
    result = finished(shop.jobs.surroundings.using(queue_name="mail").enqueue())
    assert result.return_value["pool"] is False


def test_a_raw_transaction_and_a_changed_folder_end_with_their_task(
    new_project, store_url
):
    shop = new_project(store_url, ONE_WORKER)
    shop.settings["DATABASES"]["default"]["CONN_MAX_AGE"] = 600
    shop.configure()
    shop.migrate().host()
    assert outcome(shop.jobs.leave_raw_transaction_and_folder.enqueue()) == DONE
    assert outcome(shop.jobs.mail.enqueue("next")) == DONE
    assert shop.notes("begin", "next")  # the path of the notes is relative
    assert shop.query("select id from shop_order") == []


def test_a_worker_loads_the_views_and_neither_a_fork_nor_a_bad_value_repeats_a_task(
    new_project,
):
    queues = {"default": {"per_host": 1, "max_attempts": None}}
    shop = new_project(queues=queues, ROOT_URLCONF="shop.urls").migrate()
    shop.host()
    assert finished(shop.jobs.is_loaded.enqueue("shop.urls")).return_value is True
    forked = shop.jobs.fork_and_exit.enqueue()
    assert (outcome(forked), forked.return_value) == (DONE, 7)
    unstorable = shop.jobs.misbehave.enqueue("return an object")
    assert outcome(unstorable) == ("FAILED", 1, ["TypeError"])


def test_a_receiver_that_hangs_blocks_neither_its_queue_nor_the_shutdown(new_project):
    shop = new_project(queues={"default": {"per_host": 1, "timeout": 2}}).migrate()
    hangs = "signals.task_finished.connect(lambda **_: time.sleep(600), weak=False)"
    shop.write("shop/jobs.py", f"{shop.read('shop/jobs.py')}\n{hangs}\n")
    host = shop.host()
    assert outcome(shop.jobs.hold.enqueue("late")) == ("FAILED", 1, ["TimeoutError"])
    assert [outcome(shop.jobs.echo.enqueue()) for _ in range(2)] == [DONE] * 2
    host.terminate()
    assert host.wait(60) == 0
    assert shop.read("one.log").count("task_signal_skipped") == 3
