"""The files and commands of "From Celery, in Django" work, on PostgreSQL."""

from __future__ import annotations

import json
import re
from datetime import datetime, timedelta
from importlib.util import find_spec
from zoneinfo import ZoneInfo

import pytest

from .checkouts import ROOT
from .django_shop import Reader, supplier_server, wait_for
from .pages import blocks

PAGE = ROOT / "docs" / "how-to" / "from-celery.md"
REFERENCE = ROOT / "docs" / "reference" / "django.md"
BLOCKS = blocks(PAGE)
FILES = {block.saved_as: block.text for block in BLOCKS if block.saved_as}
COMMANDS = [c for b in BLOCKS if b.language == "sh" for c in b.text.splitlines()]
CLI = "python manage.py clusterkit"
HOST, HOST_WITH_SAGA = (c for c in COMMANDS if c.startswith(f"{CLI} run"))
LOOK_UP, DELETE, RETRY = (b.text for b in BLOCKS if b.language == "pycon")
TASKS_API = "django.tasks" if find_spec("django.tasks") else "django_tasks"

DOCTEST = """
import doctest
test = doctest.DocTestParser().get_doctest({!r}, dict(TaskRecord=TaskRecord), "", "", 0)
assert not doctest.DocTestRunner().run(test).failed
"""

WRONG_BATCH = """
from datetime import UTC, datetime
from shop.tasks import send_receipt, send_report
for _ in range(30):
    send_receipt.enqueue(4711)
send_report.using(run_after=datetime(2020, 1, 2, 12, tzinfo=UTC)).enqueue()
"""

REQUESTS = """
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier
from time import sleep
from django.db import connection, transaction
from shop.tasks import make_thumbnail
from shop.unique import enqueue_unique

def request(photo, barrier=Barrier(8)):
    with transaction.atomic():
        barrier.wait()
        enqueue_unique(make_thumbnail, photo)
        sleep(0.05)  # the others would find no record meanwhile
    connection.close()

with ThreadPoolExecutor(8) as pool:
    list(pool.map(request, [1] * 8 + [1, 2] * 4))
"""

ACTOR = """
from clusterkit import JobRun, aio

from .tasks import send_report


class Schedule(aio.GenServer):
    async def init(self) -> None:
        daily = {"every": "06:00", "zone": "Europe/Berlin"}
        await self.node.once("report", self.report, attempts=100, **daily)

    async def report(self, run: JobRun) -> None:
        await send_report.using(run_after=run.due).aenqueue()
"""


@pytest.fixture
def supplier():
    with supplier_server() as server:
        yield server


@pytest.fixture
def reader(tmp_path, postgres, supplier):
    """A reader who has added the page's files to a project."""
    reader = Reader(tmp_path, postgres, supplier)
    files = {n: text.replace("django.tasks", TASKS_API) for n, text in FILES.items()}
    reader.add_settings(files.pop("settings.py"))
    del files["production.py"]
    if TASKS_API == "django_tasks":
        reader.add_settings("INSTALLED_APPS += ['django_tasks']\n")
    reader.save(files)
    reader.run("python manage.py migrate")
    return reader


def shell(reader, code):
    reader.save({"typed.py": code})
    return reader.run('python manage.py shell -v 0 -c "$(cat typed.py)"')


def replay(reader, session):
    """Type a session of the page into Django's shell, and compare what it prints."""
    shell(reader, DOCTEST.format(session))


def statuses(reader, task):
    query = f"select status from clusterkit_taskrecord where path = 'shop.tasks.{task}'"
    return [status for (status,) in reader.sql(query)]


@pytest.mark.timeout(300)
def test_a_reader_can_follow_the_page(reader, supplier):
    assert "Ran 1 test" in reader.run("python manage.py test")
    reader.add_settings(FILES["production.py"])
    reader.save({"outage": ""})
    reader.place_order_4711()

    with reader.host(HOST):
        wait_for(lambda: statuses(reader, "order_from_supplier") == ["SUCCESSFUL"])
        check_the_outage(reader)
        check_the_failed_thumbnail(reader)
        check_the_report(reader)
        check_the_sessions(reader)
        check_the_wrong_batch(reader)
    with reader.host(HOST_WITH_SAGA):
        check_the_saga(reader)
    assert supplier.orders == [("order-4711", {"item": "milk"})] * 2
    assert set(COMMANDS) - reader.typed == set()


def check_the_outage(reader):
    wait_for(lambda: "send_receipt" in reader.run(f"{CLI} tasks --failed"))
    (reader.folder / "outage").unlink()
    assert "1 task is tried again" in reader.run(f"{CLI} tasks retry --of tasks.mail")
    wait_for(lambda: statuses(reader, "send_receipt") == ["SUCCESSFUL"])
    assert reader.read("mails") == "bob@example.com Order 4711: You ordered milk.\n"
    replay(reader, LOOK_UP)


def check_the_failed_thumbnail(reader):
    wait_for(lambda: statuses(reader, "make_thumbnail") == ["FAILED"])
    replay(reader, RETRY)
    wait_for((reader.folder / "file.small").exists)


def check_the_report(reader):
    wait_for(lambda: "report" in reader.run(f"{CLI} jobs"))
    reader.run(f"{CLI} jobs run report")
    wait_for(lambda: "boss@example.com" in reader.read("mails"))
    jobs = json.loads(reader.run(f"{CLI} jobs --json"))["data"]["jobs"]
    (job,) = (job for job in jobs if job["every"] == "Europe/Berlin 06:00:00")
    due = datetime.fromisoformat(job["due"]).astimezone(ZoneInfo("Europe/Berlin"))
    assert f"Report for {due.date() - timedelta(1)}: Orders: " in reader.read("mails")


def check_the_sessions(reader):
    reader.run(f"{CLI} jobs run sessions")
    wait_for(lambda: statuses(reader, "clear_sessions") == ["SUCCESSFUL"])


def check_the_wrong_batch(reader):
    reader.save({"mails": ""})
    reader.run(f"{CLI} limits pause tasks.mail --yes")
    shell(reader, WRONG_BATCH)
    replay(reader, DELETE.replace("30000", "30"))
    reader.run(f"{CLI} limits resume tasks.mail")
    check_that_only_the_report_goes_out(reader)


def check_that_only_the_report_goes_out(reader):
    wait_for(lambda: reader.read("mails"))
    wait_for(lambda: "no tasks" in reader.run(f"{CLI} tasks --of tasks.mail"))
    (mail,) = reader.read("mails").splitlines()
    assert "Report for 2020-01-01" in mail


def check_the_saga(reader):
    reader.save({"outage": ""})
    shell(reader, "from shop.refunds import *; start_refund(Order.objects.get())")
    wait_for(lambda: "no mail server" in reader.run(f"{CLI} show refund/4711"))
    (reader.folder / "outage").unlink()
    reader.run(f"{CLI} tasks retry --of refund")
    wait_for(lambda: "Its reference is R-1." in reader.read("mails"))
    assert reader.read("payments") == "refund-4711\n"


@pytest.mark.timeout(120)
def test_the_immediate_backend_of_the_reference_takes_any_queue(reader):
    (block,) = (b for b in blocks(REFERENCE) if "ImmediateBackend" in b.text)
    reader.add_settings(block.text.replace("django.tasks", TASKS_API))
    reader.save({"crashed": ""})  # or the thumbnail would end the view's process
    reader.place_order_4711()
    assert "Order 4711" in reader.read("mails")


@pytest.mark.timeout(120)
def test_an_actor_can_schedule_the_report_instead(reader):
    reader.save({"shop/schedule.py": ACTOR})
    with reader.host(f"{HOST} --actor schedule=shop.schedule:Schedule"):
        check_the_report(reader)


@pytest.mark.timeout(120)
def test_concurrent_requests_enqueue_a_unique_task_once(reader):
    shell(reader, REQUESTS)
    query = "select args from clusterkit_taskrecord order by args"
    assert reader.sql(query) == [("[1]",), ("[2]",)]
    for change in "status = 'RUNNING'", "run_after = now()", "kwargs = '{\"a\": 1}'":
        reader.sql(f"update clusterkit_taskrecord set {change} returning 1")
        shell(reader, REQUESTS)
    assert len(reader.sql(query)) == 8


def test_the_shop_needs_at_most_13_lines_beside_its_business_code():
    lines = (FILES["settings.py"] + FILES["production.py"]).splitlines()
    assert len([line for line in lines if line]) <= 13


def test_the_rate_leaves_a_margin_for_requests_that_arrive_late():
    allowed = re.search(r"allows (\d+) requests a minute", PAGE.read_text("utf-8"))[1]
    rate = re.search(r'"rate": \((\d+), (\d+)\)', FILES["settings.py"])
    assert int(rate[1]) <= int(allowed)
    assert int(rate[2]) > 60
