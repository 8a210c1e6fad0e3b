"""An upgrade from 0.9.0, whose tasks are sagas, and a rollback to it.

Only neighbouring releases run together, so the hosts of one release end before the next start.
"""

from datetime import UTC, datetime, timedelta

import pytest

from tests.fronts.django_app.projects import (
    DONE,
    finished,
    is_alive,
    outcome,
    starts,
    status,
    until,
    wait_until_it_works,
)
from tests.store.fixtures import release_or_skip

RELEASE_WITHOUT_QUEUE = "a391dcc0"
QUEUES = {"default": {"per_host": 2}}


@pytest.fixture
def new(new_project, store_url):
    return new_project(store_url, QUEUES)


@pytest.fixture
def old(new):
    return new.on_release(release_or_skip(RELEASE_WITHOUT_QUEUE))


def pause_for_an_hour(shop):
    result = shop.jobs.postpone.enqueue(1, 3600)
    until(lambda: status(result) == "READY" and result.attempts)
    return result


def sagas_and_posts(shop):
    return len(shop.query("select 1 from ck_task union all select 1 from ck_post"))


def roll_back(shop):
    shop.manage("migrate", "clusterkit", "0002")


def test_a_new_host_runs_the_backlog_of_an_old_one(old, new):
    enqueue_each = old.migrate().module("shop.support").enqueue_each
    host = old.host("old")
    pausing = pause_for_an_hour(old)
    enqueue_each(old.jobs.hold, ["a", "b"])
    workers = [old.begun(name)["pid"] for name in "ab"]
    enqueue_each(old.jobs.mail, [*range(50)])
    until(lambda: not old.query("select 1 from ck_post"))
    host.kill(), host.wait()
    until(lambda: not any(map(is_alive, workers)))
    enqueue_each(old.jobs.mail, [*range(50, 100)])
    old.release()
    host = new.migrate().host("new")
    until(lambda: new.unfinished() == sagas_and_posts(new) == 1)
    assert starts(new) == dict.fromkeys(range(100), 1) | {"a": 2, "b": 2}
    assert (status(pausing), pausing.attempts) == ("READY", 1)
    new.cli(host, "tasks", "retry", "--of", "tasks.default")
    assert outcome(pausing) == ("SUCCESSFUL", 2, ["RetryAfter"])
    until(lambda: not sagas_and_posts(new) and not new.query("select 1 from ck_wait"))


def test_a_rollback_needs_no_retry_and_a_second_upgrade_repeats_nothing(old, new):
    host = new.migrate().host("new")
    pausing, failed = pause_for_an_hour(new), finished(new.jobs.flaky.enqueue(1))
    running = new.jobs.hang_once.enqueue("running")
    new.begun("running")
    host.kill(), host.wait()
    waiting = new.jobs.mail.enqueue("waiting")
    new.jobs.mail.using(run_after=datetime.now(UTC) + timedelta(1)).enqueue("future")
    roll_back(new)
    host = old.host("old")
    assert (outcome(running), outcome(waiting)) == (("SUCCESSFUL", 2, []), DONE)
    until(lambda: sagas_and_posts(old) == 2)
    assert [it["step"]["name"] for it in old.data(host, "tasks")["tasks"]] == [
        "run_after"
    ] * 2
    host.terminate()
    assert host.wait(60) == 0
    wait_until_it_works(new, new.migrate().host("newer"))
    assert starts(new) == {"running": 2, "waiting": 1}
    assert (status(pausing), pausing.attempts, status(failed)) == ("READY", 1, "FAILED")


def test_a_task_that_ends_after_the_reverse_migration_is_not_repeated(old, new):
    long = new.migrate().jobs.hold.enqueue("long")
    host = new.host("new")
    new.begun("long")
    roll_back(new)
    late = new.jobs.mail.enqueue("late")
    host.terminate()
    new.release()
    assert (host.wait(60), outcome(long)) == (0, DONE)
    old.host("old")
    assert (outcome(late), late.worker_ids) == (DONE, ["old"])
    until(lambda: not sagas_and_posts(old))
    assert starts(old) == {"long": 1, "late": 1}
