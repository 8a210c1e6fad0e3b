"""A change of a `TaskRecord` undoes nothing that a worker has done, and moves a waiting task."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.fronts.django_app.projects import (
    DONE,
    ONE_WORKER,
    Project,
    outcome,
    raises,
    starts,
)

DAY = timedelta(days=1)
CHANGES = """
from uuid import uuid4
from django.db.models import F
from shop.support import awaited
from clusterkit.django.models import TaskRecord

records = TaskRecord.objects

def edited(pk, only=(), **fields):
    record = (records.only(*only) if only else records).get(id=pk)
    for name, value in fields.items():
        setattr(record, name, value)
    return record

def twice(pk, step):
    record = records.get(id=pk)
    for _ in range(2):
        record.run_after = F("run_after") + step
        record.save()

MOVES = {
    "update": lambda pk, at: records.filter(id=pk).update(run_after=at),
    "distinct": lambda pk, at: records.filter(id=pk).distinct().update(run_after=at),
    "save": lambda pk, at: edited(pk, run_after=at).save(),
    "asave": lambda pk, at: awaited(edited(pk, run_after=at).asave),
    "deferred": lambda pk, at: edited(pk, ["path"], run_after=at).save(),
    "update_fields": lambda pk, at: edited(pk, run_after=at).save(update_fields=["run_after"]),
    "bulk_update": lambda pk, at: records.bulk_update([edited(pk, run_after=at)], ["run_after"]),
    "update_or_create": lambda pk, at: records.update_or_create({"run_after": at}, id=pk),
}
"""


@pytest.fixture(scope="module")
def shop(shared_url, tmp_path_factory):
    with Project(tmp_path_factory.mktemp("records"), shared_url) as shop:
        shop.write("shop/changes.py", CHANGES)
        yield shop.migrate()


@pytest.fixture
def changes(shop):
    return shop.module("shop.changes")


def due(shop, pk):
    micros = shop.records.get(id=pk).due
    return micros and datetime.fromtimestamp(0, UTC) + timedelta(microseconds=micros)


WAYS = "update distinct save asave deferred update_fields bulk_update update_or_create"


@pytest.mark.parametrize("way", WAYS.split())
def test_a_new_run_after_moves_a_waiting_task(shop, changes, way):
    pk, other = shop.jobs.echo.enqueue().id, shop.jobs.echo.enqueue().id
    move, behind = changes.MOVES[way], due(shop, other)
    move(pk, None)
    assert due(shop, pk) <= behind  # the same value keeps its position
    for sooner in None, behind - DAY:
        move(pk, behind + DAY)
        assert due(shop, pk) == behind + DAY
        move(pk, sooner)
        assert behind <= due(shop, pk) < behind + DAY / 2  # the end of the queue
    assert due(shop, other) == behind


def test_an_expression_moves_a_task_once_for_each_save(shop, changes):
    start = datetime.now(UTC) + DAY
    pk = shop.jobs.echo.using(run_after=start).enqueue().id
    changes.twice(pk, DAY)
    assert due(shop, pk) == shop.records.get(id=pk).run_after == start + 2 * DAY


def test_a_new_run_after_queues_no_task_that_does_not_wait(shop):
    for fields in (
        {"due": None},
        {"status": "FAILED", "due": None},
        {"status": "RUNNING"},
    ):
        pk = shop.jobs.echo.enqueue().id
        shop.records.filter(id=pk).update(**fields)
        before = due(shop, pk)
        assert shop.records.filter(id=pk).update(run_after=datetime.now(UTC) + DAY) == 1
        assert due(shop, pk) == before


def test_save_writes_each_change_once_and_nothing_else(shop, changes):
    pk = shop.jobs.echo.enqueue().id
    row, assign = shop.records.filter(id=pk), shop.module("builtins").setattr
    record = changes.edited(pk, priority=5, queue_name="mail")
    record.save(update_fields=["priority"])
    row.update(priority=6, failures=1, status="RUNNING")
    record.refresh_from_db(fields=["failures"])
    row.update(failures=2)
    record.save()
    names = "priority", "queue_name", "failures", "status"
    assert row.values_list(*names).get() == (6, "mail", 2, "RUNNING")
    assign(record, "queue_name", "default")  # back to the value that it was read with
    record.save()
    assert row.get().queue_name == "default"


def test_save_still_stores_a_copy_but_revives_no_deleted_task(shop, changes):
    pk = shop.jobs.echo.enqueue(7).id
    copy = changes.edited(pk, id=changes.uuid4())
    copy.save()
    assert shop.records.get(id=copy.id).args == "[7]"
    record = changes.edited(pk, priority=1)
    shop.records.filter(id=pk).delete()
    with raises("(DatabaseError|NotUpdated)"):
        record.save()
    record.save(force_insert=True)
    assert shop.records.get(id=pk).priority == 1


def test_a_host_follows_moved_tasks_and_repeats_no_saved_one(new_project, store_url):
    shop = new_project(store_url, ONE_WORKER).migrate()
    shop.write("shop/changes.py", CHANGES)
    changes, tomorrow = shop.module("shop.changes"), datetime.now(UTC) + DAY
    held, later = shop.jobs.hold.enqueue("held"), shop.jobs.mail.enqueue("later")
    sooner = shop.jobs.mail.using(run_after=tomorrow).enqueue("sooner")
    stale = changes.edited(held.id, priority=5)
    host = shop.host()
    shop.begun("held")
    stale.save()
    changes.MOVES["save"](later.id, datetime(9999, 1, 1, tzinfo=UTC))
    shop.release()
    assert outcome(held) == outcome(shop.jobs.echo.enqueue()) == DONE
    stale.save()
    changes.MOVES["update"](sooner.id, None)
    assert outcome(sooner) == DONE
    assert starts(shop) == {"held": 1, "sooner": 1}
    assert shop.records.get(id=held.id).priority == 5
    assert later.id in shop.cli(host, "tasks", "--of", f"tasks.default/{later.id}")
