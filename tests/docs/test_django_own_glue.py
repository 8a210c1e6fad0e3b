"""A Django project that does without the app keeps working, and can add the app.

`own_glue/` has the files that "From Celery, in Django" of 0.8.0 asked for: a migration
for the store, a module for the host, a process pool, and sagas. Users have copied them, so never edit them.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from .django_shop import IMAGES, Reader, supplier_server, wait_for

GLUE = Path(__file__).with_name("own_glue")
MIGRATION = "shop/migrations/0002_clusterkit.py"
TEST = "python -m pytest -p django_fixtures"
CLASSES = (
    "--entity host:Mail --entity host:Supply --entity host:Thumbnail "
    "--actor schedule=host:Schedule"
)

FIXTURES = """
import django, pytest
from django.db import transaction
from django.test import Client

django.setup()

@pytest.fixture
def db():
    with transaction.atomic():
        yield
        transaction.set_rollback(True)

@pytest.fixture
def client():
    return Client()
"""
"""The two fixtures that the project's test takes from pytest-django.

That plugin is not installed, because it would load itself into every run of pytest.
"""

DISCONNECT_DJANGO = """
select pg_terminate_backend(pid) from pg_stat_activity
where datname = current_database() and application_name = 'django'
"""


@pytest.fixture
def supplier():
    with supplier_server() as server:
        yield server


@pytest.fixture
def reader(tmp_path, postgres, supplier):
    reader = Reader(tmp_path, postgres, supplier)
    for file in GLUE.rglob("*.txt"):
        reader.save({file.relative_to(GLUE).with_suffix(""): file.read_text()})
    images = IMAGES.replace("resize", "make_thumbnail")
    reader.save({"django_fixtures.py": FIXTURES, "shop/images.py": images})
    reader.run("cluster-cli store sql > shop/migrations/clusterkit.sql")
    reader.run("python manage.py migrate")
    return reader


@pytest.mark.timeout(300)
def test_the_project_works_without_the_app(reader, postgres, supplier):
    # This test's order is rolled back, so Ann must get no mail below.
    assert "1 passed" in reader.run(TEST)
    reader.save({"outage": ""})
    reader.place_order_4711()

    reader.env["CLUSTERKIT_STORE"] = postgres.url(reader.database)
    reader.run("cluster-cli cookie new")
    with reader.host(f"cluster-cli run one {CLASSES}") as host:
        host.wait_for("BrokenProcessPool")
        wait_for((reader.folder / "file.small").exists)
        wait_for(lambda: len(supplier.orders) == 2)

        show = "cluster-cli show mail/receipt-4711"
        wait_for(lambda: "no mail server" in reader.run(show))
        (reader.folder / "outage").unlink()
        reader.run("cluster-cli tasks retry --of mail")
        sent = wait_for(lambda: reader.read("mails"))
        assert sent == "bob@example.com Order 4711: You ordered milk.\n"

        # The report needs a query, so the host must replace these connections.
        assert reader.sql(DISCONNECT_DJANGO)
        reader.run("cluster-cli jobs run report")
        wait_for(lambda: "boss@example.com" in reader.read("mails"))
    assert supplier.orders == [("order-4711", {"item": "milk"})] * 2


@pytest.mark.timeout(300)
def test_the_project_can_add_the_app(reader):
    reader.place_order_4711()
    reader.add_settings("INSTALLED_APPS += ['clusterkit.django']\n")
    reader.run("python manage.py migrate")

    # Django makes a fresh database for a test that needs one.
    test = "from django.test import TestCase\nclass T(TestCase):\n def test(self): pass"
    reader.save({"fresh.py": test})
    fresh = "python manage.py test --noinput fresh"
    assert "already exists" in reader.run(fresh, status=1)
    emptied = reader.read(MIGRATION).replace("[migrations.RunSQL(SQL)]", "[]")
    reader.save({MIGRATION: emptied})
    assert "Ran 1 test" in reader.run(fresh)

    reader.run("cluster-cli cookie new")
    reader.env["CLUSTERKIT_COOKIE_FILE"] = str(reader.folder / ".clusterkit.cookie")
    with reader.host(f"python manage.py clusterkit run {CLASSES}"):
        wait_for(lambda: "Order 4711" in reader.read("mails"))
        reader.run("cluster-cli tasks")
        # A process of the pool that is still starting would print Ctrl-C's traceback.
        wait_for((reader.folder / "file.small").exists)
