"""The files and commands of "From Celery, in Django" work, on PostgreSQL."""

from __future__ import annotations

import json
import os
import re
import shutil
import sys
import threading
from contextlib import closing
from datetime import datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit
from zoneinfo import ZoneInfo

import pytest
import trio

from tests.waiting import eventually

from . import django_shop
from .checkouts import ROOT
from .pages import blocks
from .terminal import Terminal

PAGE = ROOT / "docs" / "how-to" / "from-celery.md"
BLOCKS = blocks(PAGE)
COMMANDS = [c for b in BLOCKS if b.language == "sh" for c in b.text.splitlines()]

CUSTOMER = """
import django, io
from django.test import Client

django.setup()
Client().post("/checkout", {"email": "bob@example.com", "item": "milk"})
Client().post("/upload", {"file": io.BytesIO(b"a photo")})
"""

DISCONNECT_DJANGO = """
select pg_terminate_backend(pid) from pg_stat_activity
where datname = current_database() and application_name = 'django'
"""


class Reader:
    """Types commands in the project's folder, and notes those of the page."""

    def __init__(self, folder, store):
        self.folder, self.typed, self.port = folder, set(), None
        self.env = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(folder),
            "PYTHONPATH": str(ROOT),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "DJANGO_SETTINGS_MODULE": "settings",
            "CLUSTERKIT_STORE": store,
        }

    def start(self, command):
        self.typed.add(command)
        option = "" if self.port is None else f" --port {self.port}"
        return closing(Terminal(command + option, self.folder, self.env))

    def run(self, command):
        with self.start(command) as terminal:
            assert terminal.end() == 0, terminal.text
            return terminal.text

    def save(self, files):
        for name, text in files.items():
            (self.folder / name).parent.mkdir(exist_ok=True)
            (self.folder / name).write_text(text)


@pytest.fixture
def supplier():
    """An HTTP server that notes its requests in `orders`."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            server.orders.append((self.headers["Idempotency-Key"], body))
            self.send_response(503 if len(server.orders) == 1 else 204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.orders = []
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        yield server
        server.shutdown()


@pytest.fixture
def database(postgres):
    name = postgres.fresh_name()
    postgres.execute(f"create database {name}")
    return name


@pytest.fixture
def reader(tmp_path, postgres, database, supplier):
    """A reader who has added the page's files to a project."""
    address = parse_qs(urlsplit(postgres.url()).query)
    default = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": database,
        "USER": "postgres",
        "HOST": address["host"][0],
        "PORT": address["port"][0],
        "OPTIONS": {"application_name": "django"},
    }
    settings = (
        f"{django_shop.SETTINGS}DATABASES = dict(default={default})\n"
        f"SUPPLIER_URL = 'http://127.0.0.1:{supplier.server_port}'\n"
    )
    reader = Reader(tmp_path, postgres.url(database))
    reader.save(django_shop.FILES | {"settings.py": settings})
    reader.run("python manage.py makemigrations --skip-checks")
    reader.save({block.saved_as: block.text for block in BLOCKS if block.saved_as})
    shutil.copy(ROOT / "docs/examples/web/batch/pool.py", tmp_path / "shop")
    return reader


def wait_for(condition):
    return trio.run(eventually, condition)


@pytest.mark.timeout(300)
def test_a_reader_can_follow_the_page(reader, postgres, database, supplier):
    reader.run("cluster-cli store sql > shop/migrations/clusterkit.sql")
    reader.run("python manage.py migrate")
    # This test's order is rolled back, so Ann must get no mail below.
    assert "1 passed" in reader.run("python -m pytest -p django_fixtures")

    postgres.execute("alter table shop_order alter id restart with 4711", database)
    reader.save({"customer.py": CUSTOMER, "outage": ""})
    reader.run("python customer.py")

    reader.run("cluster-cli cookie new")
    reader.port = 0
    (run,) = (command for command in COMMANDS if " run " in command)
    with reader.start(run) as host:
        host.wait_for(" ring=ring\n")
        reader.port = re.search(r"ready one@127.0.0.1:(\d+)", host.text)[1]

        host.wait_for("BrokenProcessPool")
        wait_for((reader.folder / "file.small").exists)
        wait_for(lambda: len(supplier.orders) == 2)
        check_the_outage(reader)
        # The report needs a query, so the host must replace these connections.
        assert postgres.execute(DISCONNECT_DJANGO, database)
        check_the_report(reader)

        host.press_ctrl_c()
        assert host.end() == 0
    assert not re.search("KeyboardInterrupt|leaked", host.text)
    assert supplier.orders == [("order-4711", {"item": "milk"})] * 2
    assert set(COMMANDS) - reader.typed == set()


def check_the_outage(reader):
    mails, show = reader.folder / "mails", "cluster-cli show mail/receipt-4711"
    wait_for(lambda: "no mail server" in reader.run(show))
    assert "mail/receipt-4711" in reader.run("cluster-cli tasks --failed")
    assert "mail/receipt-4711" in reader.run("cluster-cli tasks")
    assert "no posts" in reader.run("cluster-cli posts --of mail/receipt-4711")
    assert "no posts" in reader.run("cluster-cli posts")

    (reader.folder / "outage").unlink()
    assert "1 task is tried again" in reader.run("cluster-cli tasks retry --of mail")
    reader.run("cluster-cli tasks retry --of supply")
    sent = wait_for(mails.read_text)
    assert sent == "bob@example.com Order 4711: You ordered milk.\n"
    (printed,) = (block.text for block in BLOCKS if block.language == "text")
    pattern = ".*".join(map(re.escape, printed.split("…")))
    wait_for(lambda: re.search(pattern, reader.run(show)))


def check_the_report(reader):
    mails, berlin = reader.folder / "mails", ZoneInfo("Europe/Berlin")
    reader.run("cluster-cli jobs run report")
    wait_for(lambda: "boss@example.com" in mails.read_text())
    (job,) = json.loads(reader.run("cluster-cli jobs --json"))["data"]["jobs"]
    day = datetime.fromisoformat(job["due"]).astimezone(berlin).date() - timedelta(1)
    assert f"Report for {day}: Orders: " in mails.read_text()
    assert job["every"] == "Europe/Berlin 06:00:00"


def test_the_rate_leaves_a_margin_for_requests_that_arrive_late():
    text = PAGE.read_text("utf-8")
    allowed = re.search(r"supplier allows (\d+) requests a minute", text)[1]
    starts, seconds = re.search(r"SUPPLIER = .*rate=\((\d+), (\d+)\)", text).groups()
    assert int(starts) <= int(allowed)
    assert int(seconds) > 60
