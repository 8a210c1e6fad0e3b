"""When a task loses its claim and starts again, and what becomes of its old attempt."""

from math import inf
from unittest.mock import Mock

import pytest
import trio
from django.db import OperationalError

from clusterkit import RetryAfter
from clusterkit.django.database import records, retry_query
from tests.fronts.django_app.virtual import threads
from tests.fronts.django_app.virtual.shops import DAY, in_shop, until
from tests.promises import Promise


@Promise("django-task-restarts")
@in_shop
async def test_the_task_of_a_dead_machine_starts_again_after_30_seconds(shop):
    await shop.busy_host_and_idle_one()
    await shop.sim.crash("one", silent=True)
    await trio.sleep(28.5)
    assert shop.places("long") == ["one"]
    await trio.sleep(3.5)
    assert shop.places("long") == ["one", "two"]


@in_shop
async def test_a_successor_without_the_queue_blocks_the_task_until_it_stops(shop):
    """The reference names this limit and its remedy."""
    _, two = await shop.busy_host_and_idle_one()
    await shop.sim.crash("one", silent=True)
    await shop.sim.start("one", seeds=[two.address])
    await trio.sleep(60)
    assert (shop.status("long"), shop.places("long")) == ("RUNNING", ["one"])
    await shop.sim.stop("one")
    await until(lambda: shop.places("long") == ["one", "two"], 5)


@Promise("django-task-restarts")
@in_shop
async def test_a_shorter_freeze_repeats_no_task(shop):
    await shop.busy_host_and_idle_one()
    shop.sim.pause("one")
    await trio.sleep(28)
    shop.sim.resume("one")
    await trio.sleep(5)
    shop.release("long")
    assert (await shop.finish(), shop.places("long")) == ({"SUCCESSFUL": 1}, ["one"])


@Promise("django-task-restarts")
@in_shop
async def test_after_a_longer_freeze_the_old_attempt_is_killed(shop):
    await shop.busy_host_and_idle_one()
    shop.sim.pause("one")
    await until(lambda: len(shop.runs) == 2, 32)
    shop.sim.resume("one")
    await until(lambda: shop.running() == [("long", "two")], 2)
    shop.release("long")
    assert await shop.finish() == {"SUCCESSFUL": 1}
    assert shop.row("long").get().errors == "[]"


@Promise("django-task-restarts")
@in_shop
async def test_the_old_attempt_is_also_killed_if_the_new_one_has_ended(shop):
    await shop.busy_host_and_idle_one()
    shop.sim.pause("one")
    await until(lambda: len(shop.runs) == 2, 32)
    old, new = shop.runs
    new.scope.cancel()
    assert await shop.finish() == {"SUCCESSFUL": 1}
    assert shop.running() == [("long", "one")]
    shop.sim.resume("one")
    await until(lambda: not shop.running(), 2)
    assert not old.has_returned


@pytest.mark.parametrize(
    ("error", "status"),
    [(None, "SUCCESSFUL"), (OSError, "READY")],
    ids=["success", "failure"],
)
@in_shop
async def test_of_a_freed_attempt_only_a_success_counts(shop, error, status):
    await shop.busy_host_and_idle_one()
    shop.enqueue_many(2, inf, priority=1)  # so no worker is free for the freed task
    shop.sim.pause("one")
    await until(lambda: shop.status("long") == "READY", 32)
    shop.sim.resume("one")
    await trio.sleep(2)
    assert ("long", "one") in shop.running()
    shop.errors["long"] = error
    shop.release("long")
    await trio.sleep(1)
    assert (shop.status("long"), shop.places("long")) == (status, ["one"])


@Promise("django-task-twice")
@pytest.mark.parametrize("fault", ["outage", "own outage", "partition"])
@in_shop
async def test_a_living_host_keeps_its_task(shop, fault):
    await shop.busy_host_and_idle_one()
    if fault == "partition":
        shop.sim.partition({"one"}, {"two"})
    else:
        shop.store.down("one" if fault == "own outage" else None)
    await trio.sleep(35)
    shop.store.up("two")
    await trio.sleep(5)
    shop.store.up()
    shop.release("long")
    assert (await shop.finish(), shop.places("long")) == ({"SUCCESSFUL": 1}, ["one"])


@in_shop
async def test_a_killed_process_loses_its_task_at_once_which_keeps_its_place(shop):
    await shop.busy_host_and_idle_one()
    shop.enqueue_many(2, 4)
    await until(lambda: len(shop.runs) == 2)
    await shop.sim.crash("one")
    shop.release("long")
    await shop.finish()
    assert shop.begun() == ["long", 0, "long", 1]


@Promise("django-task-survives")
@in_shop
async def test_a_killed_attempt_does_not_count_at_the_next_failure(shop):
    await shop.busy_host_and_idle_one({"max_attempts": 2})
    await shop.sim.crash("one")
    shop.errors["long"] = OSError
    shop.release("long")
    assert await shop.finish() == {"FAILED": 1}
    assert shop.places("long") == ["one", "two", "two"]


@in_shop
async def test_a_stopping_host_frees_the_task_of_its_former_run(shop):
    await shop.busy_host_and_idle_one()
    shop.enqueue_many(2, inf)
    await until(lambda: shop.places(0))
    await shop.sim.crash("one", silent=True)
    await shop.host("one")
    await until(lambda: shop.places(1), 25)
    shop.spawn(shop.sim.stop, "one")
    shop.release(0)
    await until(lambda: shop.places("long") == ["one", "two"], 32)


@in_shop
async def test_deploys_that_kill_a_long_task_do_not_hold_it_back(shop):
    shop.enqueue("long", inf)
    for name in "abcdef":
        await shop.host(name)
        await until(shop.running, 10)
        shop.spawn(shop.sim.stop, name)
        await trio.sleep(1.5)
        await shop.sim.crash(name)
    assert shop.places("long") == [*"abcdef"]
    assert shop.row("long").get().problem is None


@in_shop
async def test_a_task_that_kills_five_hosts_is_held_and_lets_others_run(shop):
    shop.enqueue("killer", inf)
    await shop.host("a")
    for dying, following in zip("abcde", "bcdef", strict=True):
        await shop.sim.skip(1800)
        await until(shop.running)
        assert not shop.metric("tasks_stuck", dying)
        await shop.sim.crash(dying)
        await shop.host(following)
        await until(lambda name=dying: f" {name} " in str(records().get().problem))
    shop.enqueue("other")
    await shop.sim.skip(1700)
    await until(lambda: shop.metric("tasks_stuck", "f") == 1 and shop.places("other"))
    assert shop.places("killer") == [*"abcde"]
    await shop.sim.skip(DAY)
    await until(lambda: shop.running() == [("killer", "f")])


@pytest.mark.parametrize("write", ["claim", "start", "outcome"])
@pytest.mark.parametrize("lost", ["answer", "worker", "host"])
@in_shop
async def test_a_fault_after_a_write_neither_doubles_nor_strands_a_task(
    shop, lost, write
):
    writes = iter(["claim", "start", "outcome"])

    async def replace_host():
        threads.HOST.set(None)
        await shop.sim.crash("one")
        await shop.host("two")

    def strike():
        if next(writes, None) != write:
            return
        if lost == "answer":
            raise OperationalError("the answer was lost")
        if lost == "worker":
            shop.hosts["one"].workers[0].kill()
        else:
            shop.spawn(replace_host)
        threads.sleep(inf)

    await shop.host()
    shop.after_write = strike
    shop.enqueue_many(2)
    assert await shop.finish() == {"SUCCESSFUL": 2}
    assert next(writes, None) is None
    assert (shop.begun() if lost == "answer" else sorted(shop.begun())) == [0, 1]


@pytest.mark.parametrize("change", [{"priority": 7}, {"status": "READY"}], ids=min)
@in_shop
async def test_an_update_and_a_retry_of_a_running_record_repeat_nothing(shop, change):
    await shop.busy_host_and_idle_one()
    records().update(**change)
    records().retry()
    await trio.sleep(2)
    shop.errors["long"] = OSError
    shop.release("long")
    assert (await shop.finish(), shop.begun()) == ({"FAILED": 1}, ["long"])


@Promise("django-finished-task-stays")
@pytest.mark.parametrize("error", [None, RetryAfter(0.1)], ids=["success", "retry"])
@in_shop
async def test_a_record_that_is_failed_by_hand_stays_failed(shop, error):
    await shop.busy_host_and_idle_one()
    records().update(status="FAILED")
    await trio.sleep(1)
    assert shop.running() == [("long", "one")]
    shop.errors["long"] = error
    shop.release("long")
    await trio.sleep(3)
    assert (shop.status("long"), shop.begun()) == ("FAILED", ["long"])


@in_shop
async def test_a_failed_record_that_is_set_to_ready_waits_for_retry(shop):
    await shop.host()
    shop.enqueue("mail")
    shop.errors["mail"] = OSError
    await shop.finish()
    shop.errors.clear()
    records().update(status="READY")
    await trio.sleep(2)
    assert shop.begun() == ["mail"]
    records().retry()
    assert (await shop.finish(), shop.begun()) == ({"SUCCESSFUL": 1}, ["mail"] * 2)


@in_shop
async def test_conflicts_of_serializable_claims_are_not_logged(shop, caplog):
    conflict = OperationalError("could not serialize access")
    conflict.__cause__ = Exception()
    conflict.__cause__.sqlstate = "40001"
    query, before = Mock(side_effect=[conflict] * 3 + ["claimed"]), shop.sim.wall()
    assert await threads.run_sync(retry_query, query) == "claimed"
    assert (caplog.text, shop.sim.wall()) == ("", before)
