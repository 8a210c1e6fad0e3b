"""Which host starts a task, and when: the limits of a queue, standbys and shutdowns."""

from itertools import groupby
from math import inf

import pytest
import trio

from clusterkit import Config, GenServer, Limit
from clusterkit.django.database import records
from clusterkit.django.records.results import task_of
from tests.fronts.django_app.virtual.shops import DAY, KIND, in_shop, until
from tests.fronts.django_app.virtual.threads import HOST
from tests.promises import Promise


@Promise("django-task-order")
@in_shop
async def test_an_urgent_task_is_the_next_of_a_running_shift(shop):
    shop.enqueue("future", after=DAY, priority=100)
    shop.enqueue("deferred", after=0.5)
    shop.enqueue_many(3, 1)
    await shop.host()
    await until(shop.begun)
    shop.enqueue("urgent", priority=1)
    await until(lambda: len(shop.runs) == 5)
    assert shop.begun() == [0, "urgent", 1, 2, "deferred"]


@pytest.mark.parametrize(("concurrency", "most"), [(None, 4), (3, 3)])
@in_shop
async def test_two_hosts_reach_their_limits_and_keep_them(shop, concurrency, most):
    for name in "one", "two":
        await shop.host(name, {"per_host": 2, "concurrency": concurrency})
    shop.enqueue_many(16, 2)
    assert await shop.finish() == {"SUCCESSFUL": 16}
    assert sorted(shop.begun()) == [*range(16)]
    assert shop.most_at_once() == most
    assert max(map(shop.most_at_once, shop.hosts)) == 2


@in_shop
async def test_a_rate_counts_each_task_of_all_hosts(shop):
    for name in "one", "two":
        await shop.host(name, {"per_host": 2, "rate": (3, 2)})
    shop.enqueue_many(12)
    await shop.finish(12)
    starts = [run.began for run in shop.runs]
    assert min(b - a for a, b in zip(starts, starts[3:], strict=False)) > 1.9


@in_shop
async def test_a_slot_that_finds_no_task_uses_no_rate(shop):
    await shop.host(queue={"rate": (1, 3600)})
    await trio.sleep(2)
    shop.store.latency(0.2)
    shop.enqueue("deleted")
    await until(lambda: shop.store.execute("select 1 from ck_wait"))
    records().delete()
    await until(lambda: shop.hosts["one"].workers)
    await trio.sleep(2)
    shop.enqueue("kept")
    await shop.finish()
    assert shop.begun() == ["kept"]


@in_shop
async def test_a_pause_ends_a_running_shift(shop):
    node = await shop.host()
    shop.enqueue_many(3, 1)
    await until(shop.begun)
    await node.pause_limit(Limit(KIND))
    await trio.sleep(7)
    assert (shop.begun(), shop.status(0)) == ([0], "SUCCESSFUL")
    await node.resume_limit(Limit(KIND))
    await shop.finish()
    assert shop.begun() == [0, 1, 2]


@in_shop
async def test_hosts_take_turns_at_one_slot(shop):
    for name in "one", "two":
        await shop.host(name, {"concurrency": 1})
    shop.enqueue_many(9, 2)
    await shop.finish(25)
    turns = groupby(run.host for run in shop.runs)
    assert [len([*tasks]) for _, tasks in turns] == [3, 3, 3]


@in_shop
async def test_idle_hosts_leave_no_request_and_write_no_pulse(shop):
    await shop.busy_host_and_idle_one({"concurrency": 1})
    shop.enqueue("next")
    await until(lambda: len(shop.store.execute("select 1 from ck_wait")) == 2)
    shop.release("long")
    await shop.finish()
    await trio.sleep(2)
    sql = "select stamp from ck_state where kind = '_pulse'"
    stamps = shop.store.execute(sql)
    await trio.sleep(3)
    assert (len(stamps), shop.store.execute(sql)) == (2, stamps)
    assert not shop.store.execute("select 1 from ck_wait")


@in_shop
async def test_a_standby_claims_nothing_until_the_working_host_has_ended(shop):
    shop.enqueue("long", inf)
    await shop.host()
    await until(shop.begun)
    await shop.host("stray", cookie="another")
    shop.enqueue("next")
    await trio.sleep(12)
    assert shop.begun() == ["long"]
    await shop.sim.crash("one")
    shop.release("long")
    await shop.finish()
    assert (shop.places("long"), shop.places("next")) == (["one", "stray"], ["stray"])


@in_shop
async def test_without_the_roster_hosts_that_cannot_meet_share_a_limit(shop):
    for name in "one", "two":
        queue = {"per_host": 2, "concurrency": 3}
        await shop.host(name, queue, config=Config(roster=False))
    shop.enqueue_many(15, 2)
    await shop.finish(30)
    assert (sorted(shop.begun()), shop.most_at_once()) == ([*range(15)], 3)


@pytest.mark.parametrize("how", ["stop", "leave"])
@in_shop
async def test_a_host_that_goes_waits_for_its_task_and_claims_no_other(shop, how):
    one, _ = await shop.busy_host_and_idle_one({"per_host": 2})
    gone = trio.Event()

    async def go():
        await (shop.sim.stop("one") if how == "stop" else one.gossip.leave())
        gone.set()

    shop.spawn(go)
    await trio.sleep(0.5)
    shop.enqueue_many(4, 18)
    await trio.sleep(35)
    assert not gone.is_set()
    shop.release("long")
    await until(gone.is_set)
    assert await shop.finish() == {"SUCCESSFUL": 5}
    assert [run.host.name for run in shop.runs] == ["one", *["two"] * 4]


@in_shop
async def test_a_shutdown_ends_the_shift_of_the_only_host(shop):
    shop.enqueue_many(2, 1)
    await shop.host()
    await until(shop.begun)
    await shop.sim.stop("one")
    assert [shop.status(0), shop.status(1)] == ["SUCCESSFUL", "READY"]
    assert not shop.store.execute("select 1 from ck_wait")


@Promise("django-shutdown-waits")
@in_shop
async def test_a_shutdown_waits_for_a_day_and_no_longer(shop):
    shop.enqueue("long", inf)
    await shop.host()
    await until(shop.begun)
    shop.spawn(shop.sim.stop, "one")
    await trio.sleep(1)
    shop.sim.pause("one")  # a day of polls would take minutes
    await trio.sleep(DAY - 31)
    shop.sim.resume("one")
    await trio.sleep(29)
    assert shop.running() == [("long", "one")]
    await until(lambda: not shop.sim.nodes, 3)
    assert not shop.running()


class SlowStart(GenServer):
    async def init(self):
        await trio.sleep(4)


@in_shop
async def test_a_host_claims_nothing_until_all_its_actors_have_started(shop):
    shop.enqueue("first")
    await shop.host(actors={"slow": SlowStart})
    assert not shop.begun()
    assert await shop.finish() == {"SUCCESSFUL": 1}


@in_shop
async def test_a_host_that_lacks_a_function_leaves_no_other_idle(shop, monkeypatch):
    def import_task(record):
        if HOST.get().name == "stale":
            raise ImportError("an invented error")
        return task_of(record)

    monkeypatch.setattr("clusterkit.django.worker.task_of", import_task)
    shop.enqueue_many(30, 1)
    await shop.host("one", {"per_host": 2})
    await until(shop.begun)
    await shop.host("stale")
    await until(lambda: len(shop.runs) >= 20, 10)
    assert records().filter(problem__contains="ImportError").exists()


@in_shop
async def test_misses_beside_one_long_attempt_starve_no_lower_priority(
    shop, monkeypatch
):
    def import_task(record):
        if HOST.get().name == "stale" and record.priority == 0:
            raise ImportError("an invented error")
        return task_of(record)

    monkeypatch.setattr("clusterkit.django.worker.task_of", import_task)
    shop.enqueue_many(30, 3600)
    await shop.host("one", {"per_host": 1})
    await until(shop.begun)
    shop.enqueue("humble")
    records().filter(args__contains="humble").update(priority=-1)
    await shop.host("stale", {"per_host": 1})
    await until(lambda: "humble" in shop.begun(), 30)
