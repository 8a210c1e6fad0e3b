"""On PostgreSQL, no statement of the queue reads more because the table of records is large.

A new statement that the app writes as one string of SQL fails this test until `play` runs it.
The test does not notice a new query of the ORM, or one that is built from imported fragments,
so add those to `play` yourself.
"""

import re

import pytest

from tests.fronts.django_app.projects import (
    DONE,
    is_alive,
    outcome,
    tasks_with,
    until,
    wait_until_it_works,
)
from tests.store import plans
from tests.store.postgres import Postgres

# Finished tasks, future ones of a high priority, and a due backlog of a low one.
RECORDS = """insert into clusterkit_taskrecord (id, status, priority, due, finished_at, path,
  backend, queue_name, enqueued_at, failures, args, kwargs, return_value, errors, worker_ids)
select gen_random_uuid(), status, priority, due + n, finished_at, 'shop.jobs.echo',
  'default', 'default', now(), 0, '[]', '{}', 'null', '[]', '[]'
from generate_series(1, 70000) n, (values
  ('SUCCESSFUL', 0, null, now()), ('READY', 9, 1e17, null), ('READY', -9, 1e15, null)
) groups (status, priority, due, finished_at)"""
STATES = """insert into ck_state (kind, key, version, stamp, value)
select 'cart', n, 1, 1, '' from generate_series(1, 200000) n"""

MAY_SCAN = r"select count\(\*\) from \(select 1 from clusterkit_taskrecord"
"""`limits` counts up to 100,000 due tasks of each priority."""

NEEDS_STATISTICS = r'"claim" IS NOT NULL AND \S+"path" ='
"""A worker that lacks a function asks whether another host is running it. Before the first
ANALYZE, PostgreSQL assumes that nearly all records have a claim."""


def play(shop):
    """Use the queue as workers and operators do."""
    held, lost = shop.jobs.hold.enqueue("orphan"), shop.jobs.echo.enqueue()
    missing = shop.records.filter(id=lost.id)
    missing.update(path="shop.jobs.removed")
    moved = missing.get()
    shop.module("builtins").setattr(moved, "run_after", moved.enqueued_at)
    moved.save()
    one = shop.host("one")
    worker = shop.begun("orphan")["pid"]
    wait_until_it_works(shop, two := shop.host("two"))
    shop.records.filter(id=held.id).delete()
    until(lambda: shop.query("select 1 from ck_state where kind = '_orphan'"))
    until(lambda: (missing.get().misses or 0) >= 2)
    for key in held.id, lost.id:
        shop.cli(two, "tasks", "cancel", "--of", f"tasks.default/{key}")
    until(lambda: not is_alive(worker))
    assert shop.data(two, "limits")["limits"]
    assert outcome(shop.jobs.echo.enqueue()) == DONE
    for host in one, two:
        host.terminate()
        host.wait(60)


def has_run(template, texts):
    """Return whether a logged statement has all fixed parts of one in the source."""
    parts = [part.strip() for part in re.split(r"\0|%s|:\w+|\bck_\w+", template)]
    return any(all(part in text for part in parts) for text in texts)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("statistics", ["none", "analyzed"])
def test_no_statement_grows_with_the_records(new_project, postgres, statistics):
    with Postgres(postgres.programs) as server:  # its log has only these plans
        server.set("autovacuum", "off")
        queues = {"default": {"per_host": 2, "rate": (20, 1)}}
        entry = {"task": "shop.jobs.echo", "every": "@yearly", "queue_name": "default"}
        tasks = tasks_with(queues, OPTIONS={"schedule": {"report": entry}})
        shop = new_project(server.fresh_url(), TASKS=tasks).migrate()
        for sql in RECORDS, STATES, *["vacuum analyze"] * (statistics == "analyzed"):
            shop.query(sql)
        for name, value in plans.AUTO_EXPLAIN.items():
            server.execute(f"alter role postgres set {name} = '{value}'")
        shop.module("django.db").connections.close_all()  # only new ones explain
        play(shop)
        explained = plans.plans_in((server.folder / "log").read_text())

    excuse = MAY_SCAN if statistics == "analyzed" else f"{MAY_SCAN}|{NEEDS_STATISTICS}"
    scans = plans.scans_in_postgres(explained)
    faults = [f"{scans[text]}: {text}" for text in scans if not re.search(excuse, text)]
    texts = {plans.one_line(plan["Query Text"]) for plan in explained}
    faults += [
        f"never run: {place}"
        for place, template in plans.statements_in_source()
        if re.search(plans.OF_DJANGO, place) and not has_run(template, texts)
    ]
    if faults:
        pytest.fail("\n\n".join(faults), pytrace=False)
