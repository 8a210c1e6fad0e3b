"""A stored task that has a post joins the queue, and runs once."""

from math import inf

from django.utils import timezone

from clusterkit.django.database import database, records
from tests.fronts.django_app.shop.support import give_posts
from tests.fronts.django_app.virtual.shops import in_shop, until


def sagas_and_posts(shop):
    sql = "select 1 from ck_task union all select 1 from ck_post"
    return len(shop.store.execute(sql))


@in_shop
async def test_each_task_with_a_post_runs_once_at_its_time(shop):
    shop.enqueue("waiting")
    shop.enqueue("interrupted")
    shop.enqueue("future", after=100)
    give_posts()
    shop.row("interrupted").update(status="RUNNING", worker_ids='["one"]')
    assert sagas_and_posts(shop) == records().filter(due=None).count() == 3
    await shop.host()
    await until(lambda: len(shop.runs) == 2 and sagas_and_posts(shop) == 1)
    assert not shop.places("future")
    await shop.sim.skip(100)
    assert await shop.finish() == {"SUCCESSFUL": 3}
    await until(lambda: not sagas_and_posts(shop))
    assert sorted(shop.begun()) == ["future", "interrupted", "waiting"]


@in_shop
async def test_a_post_starts_no_finished_or_deleted_task(shop):
    for name in "SUCCESSFUL", "FAILED", "deleted":
        shop.enqueue(name)
    give_posts()
    for status in "SUCCESSFUL", "FAILED":
        shop.row(status).update(status=status, finished_at=timezone.now())
    shop.row("deleted").delete()
    await shop.host()
    await until(lambda: not sagas_and_posts(shop))
    assert await shop.finish() == {"SUCCESSFUL": 1, "FAILED": 1}
    assert not shop.runs


@in_shop
async def test_a_post_does_not_repeat_a_task_that_a_worker_has_claimed(shop):
    shop.enqueue("long", inf, after=30)
    give_posts()
    shop.row("long").update(due=1)
    await shop.host(queue={"per_host": 2})
    await until(shop.begun)
    claim = shop.row("long").get().claim
    await until(lambda: not sagas_and_posts(shop), 60)
    assert (shop.status("long"), shop.row("long").get().claim) == ("RUNNING", claim)
    shop.release("long")
    assert (await shop.finish(), shop.begun()) == ({"SUCCESSFUL": 1}, ["long"])


@in_shop
async def test_a_backlog_is_taken_over_in_a_few_writes(shop):
    shop.enqueue_many(20, inf)
    give_posts()
    writes = []

    def note_write(execute, sql, *args):
        if sql.startswith("UPDATE"):  # the ORM's, and not a worker's
            writes.append(sql)
        return execute(sql, *args)

    database().execute_wrappers.append(note_write)
    shop.store.latency(0.05)
    await shop.host()
    await until(lambda: not records().filter(due=None).exists())
    assert 0 < len(writes) < 10
