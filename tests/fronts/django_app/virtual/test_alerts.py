"""The metrics behind the shipped alerts, and the groups of the dashboard."""

from functools import partial
from math import inf

import trio

from clusterkit import Limit, RetryAfter
from clusterkit.django.database import records
from tests.durable.inspection.repairs import request
from tests.fronts.django_app.virtual.shops import DAY, KIND, in_shop, until


@in_shop
async def test_due_tasks_count_as_queued_after_a_minute_unless_they_are_paused(shop):
    node = await shop.host()
    shop.enqueue_many(4, inf)
    shop.enqueue("future", after=DAY)
    await until(shop.begun)
    await shop.sim.skip(50)
    await until(lambda: (shop.metric("limit_oldest_seconds") or 0) > 54)
    assert shop.metric("limit_oldest_seconds") < 60
    assert (shop.metric("tasks_queued"), shop.metric("limit_waiting")) == (0, 3)
    await until(lambda: shop.metric("limit_oldest_seconds") > 60)
    assert shop.metric("tasks_queued", kind=KIND) == 3
    await node.pause_limit(Limit(KIND))
    await until(lambda: shop.metric("limit_paused"), 6)
    assert (shop.metric("tasks_queued"), shop.metric("limit_stalled_seconds")) == (0, 0)
    await node.resume_limit(Limit(KIND))
    await until(lambda: shop.metric("tasks_queued") == 3, 6)
    records().filter(status="READY").delete()
    await until(lambda: shop.metric("tasks_queued") == 0, 6)


@in_shop
async def test_a_queue_that_no_host_has_is_stalled(shop):
    await shop.host()
    stalled = partial(shop.metric, "limit_stalled_seconds", limit="tasks.mail")
    shop.enqueue_many(2, queue_name="mail", after=100)
    await trio.sleep(6)
    assert not stalled()
    await shop.sim.skip(700)
    assert 600 < await until(stalled, 6) < 615
    assert shop.metric("limit_waiting", limit="tasks.mail") == 2
    records().delete()
    await until(lambda: not stalled(), 6)


@in_shop
async def test_a_queue_is_stalled_only_once_it_stops_moving(shop):
    shop.enqueue_many(10, 2)
    shop.enqueue("long", inf)
    shop.enqueue("behind")
    await shop.host()
    await until(lambda: shop.places("long"), 25)
    assert shop.metric("limit_stalled_seconds") < 7
    await until(lambda: shop.metric("limit_stalled_seconds") > 12)


@in_shop
async def test_outcomes_and_tasks_that_cannot_begin_are_counted(shop):
    for name in "done", "failed", "missing":
        shop.enqueue(name)
    shop.errors["failed"] = OSError
    shop.row("missing").update(path="gone.job")
    await shop.host()
    await until(lambda: shop.metric("step_retries_total"))
    ends = [shop.metric("step_ends_total", outcome=it) for it in ("done", "rejected")]
    assert (ends, shop.metric("step_stuck_retries_total")) == ([1, 1], 0)
    for _ in range(12):
        await shop.sim.skip(3600)
        await trio.sleep(0.3)
    assert shop.metric("step_stuck_retries_total")


@in_shop
async def test_the_dashboard_groups_the_records_and_repairs_a_group(shop):
    shop.errors = {"failed": OSError, 0: RetryAfter(DAY), 1: RetryAfter(DAY)}
    shop.enqueue("failed")
    shop.enqueue_many(2)
    for name in "xyz":
        shop.enqueue(name, after=DAY)
    node = await shop.host()
    await trio.sleep(3)
    ask = partial(request, node, name=f"{KIND}/")
    rows = (await ask("task_groups"))["rows"]
    groups = {row["count"]: row["group"] for row in rows}
    assert sorted(row["count"] for row in rows) == [1, 2, 3]
    shop.errors.clear()
    for action, names in ("retry", [0, 1]), ("cancel", "xyz"):
        group = groups[len(names)]
        tasks = (await ask("group_tasks", group=group))["rows"]
        assert [task["key"] for task in tasks] == sorted(map(shop.ids.get, names))
        named = [[task["key"], task["id"]] for task in tasks]
        answer = await ask("repair_group", action=action, group=group, tasks=named)
        assert answer == {"changed": len(names), "failures": []}
    assert await shop.finish() == {"SUCCESSFUL": 2, "FAILED": 4}


@in_shop
async def test_the_dashboard_shows_retries_and_cancels_one_task(shop):
    def ask(operation, name, id=1, **arguments):
        return request(node, operation, f"{KIND}/{shop.ids[name]}", id=id, **arguments)

    shop.errors = {"failed": OSError("no route"), "pausing": RetryAfter(DAY)}
    for name in shop.errors:
        shop.enqueue(name)
    shop.enqueue("long", inf)
    node = await shop.host(queue={"per_host": 2})
    await trio.sleep(3)
    assert "no route" in str(await ask("timeline", "failed"))
    for name in "pausing", "long":
        [step] = (await ask("timeline", name))["steps"]
        assert step["name"].endswith("workers.job")
    assert not await ask("timeline", "long", id=2)
    assert not await ask("repair_task", "long", id=2, action="cancel")
    shop.errors.clear()
    for name, action in ("pausing", "retry"), ("long", "cancel"):
        assert await ask("repair_task", name, action=action)
    assert await shop.finish() == {"SUCCESSFUL": 1, "FAILED": 2}
    assert not await ask("repair_task", "pausing", action="cancel")
    assert not shop.running()


@in_shop
async def test_a_retry_of_an_old_failure_joins_the_end_and_is_not_old(shop):
    shop.enqueue("old")
    records().update(status="FAILED")
    await shop.sim.skip(DAY)
    shop.enqueue("long", inf, priority=1)
    shop.enqueue("fresh")
    await shop.host()
    await until(shop.begun)
    shop.row("old").retry()
    await until(lambda: shop.metric("limit_waiting") == 2)
    assert shop.metric("limit_oldest_seconds") < 60
    shop.release("long")
    await shop.finish()
    assert shop.begun() == ["long", "fresh", "old"]
