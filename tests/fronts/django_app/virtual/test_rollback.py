"""The reverse migration gives each task a post, which a host takes over again."""

import pkgutil
from math import inf

import trio
from django.db.migrations.loader import MigrationLoader

from clusterkit.django.database import database, records
from clusterkit.django.queued_task import QueuedTask
from tests.fronts.django_app.virtual.shops import in_shop, until


def migrate(*, back=False):
    loader, key = MigrationLoader(None), ("clusterkit", "0003_queue")
    migration = loader.get_migration(*key)
    change = migration.unapply if back else migration.apply
    with database().schema_editor() as editor:
        change(loader.project_state(key, at_end=False), editor)


def sagas_and_posts(shop):
    sql = "select 1 from ck_task union all select 1 from ck_post"
    return len(shop.store.execute(sql))


@in_shop
async def test_the_posts_of_a_rollback_are_taken_over_and_run_once(shop):
    shop.enqueue("waiting")
    migrate(back=True)
    shop.enqueue("future", after=100)
    shop.enqueue("late")
    migrate()
    assert sagas_and_posts(shop) == records().filter(due=None).count() == 3
    await shop.host()
    await until(lambda: len(shop.runs) == 2 and sagas_and_posts(shop) == 1)
    assert not shop.places("future")
    await shop.sim.skip(100)
    assert await shop.finish() == {"SUCCESSFUL": 3}
    await until(lambda: not sagas_and_posts(shop))
    assert sorted(shop.begun()) == ["future", "late", "waiting"]


@in_shop
async def test_a_rollback_that_is_called_off_repeats_no_running_task(shop):
    shop.enqueue("long", inf)
    await shop.host(queue={"per_host": 2})
    await until(shop.begun)
    migrate(back=True)
    migrate()
    await until(lambda: not shop.store.execute("select 1 from ck_post"))
    await trio.sleep(7)
    shop.release("long")
    await until(lambda: not sagas_and_posts(shop))
    assert (await shop.finish(), shop.begun()) == ({"SUCCESSFUL": 1}, ["long"])


@in_shop
async def test_a_rollback_that_is_called_off_waits_for_an_unsaved_outcome(shop):
    await shop.busy_host_and_idle_one({"per_host": 2})
    shop.store.down("one")
    shop.release("long")
    migrate(back=True)
    migrate()
    await trio.sleep(60)
    assert not shop.store.execute("select 1 from ck_post")  # `two` has the saga
    shop.store.up()
    await until(lambda: not sagas_and_posts(shop))
    assert (await shop.finish(), shop.places("long")) == ({"SUCCESSFUL": 1}, ["one"])


@in_shop
async def test_the_pause_of_a_task_does_not_grow_during_a_rollback(shop):
    await shop.host()
    shop.enqueue("waiting")
    migrate(back=True)
    await until(lambda: shop.store.execute("select 1 from ck_task"))
    await shop.sim.skip(600)
    assert shop.metric("step_retries_total") >= 17
    migrate()
    await shop.sim.skip(30)
    assert (await shop.finish(), shop.begun()) == ({"SUCCESSFUL": 1}, ["waiting"])


@in_shop
async def test_a_backlog_is_taken_over_in_a_few_writes(shop):
    shop.enqueue_many(20, inf)
    migrate(back=True)
    migrate()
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


@in_shop
async def test_a_supervisor_of_the_previous_release_still_finds_the_class(shop):
    assert pkgutil.resolve_name("clusterkit.django.legacy:QueuedTask") is QueuedTask
