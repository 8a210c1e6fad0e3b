"""In a project's tests, `in_process` never reaches the real database. They are in `shop/scores.py`."""

import subprocess
import sys

import pytest

UNDER_PYTEST = """
import asyncio
import pytest
from clusterkit import aio, blocking
from shop.scores import FRONTS, InTransaction, Order, WithCommits, WithoutDatabase, rebuild

def assert_blocked():
    for in_process in FRONTS:
        with pytest.raises(RuntimeError, match="Database access not allowed"):
            in_process(rebuild)

assert_blocked()  # during the collection

@pytest.fixture(scope="session")
def early():
    assert_blocked()

@pytest.fixture(scope="session")
def filled(django_db_setup, django_db_blocker):
    with django_db_blocker.unblock():
        count = asyncio.run(aio.in_process(rebuild))
        Order.objects.all().delete()
    return count

def test_without_the_mark(early):
    assert_blocked()

@pytest.mark.django_db
def test_with_the_mark(filled):
    Order.objects.bulk_create([Order(), Order()])
    assert (filled, blocking.in_process(rebuild)) == (0, 2)
"""

NO_TEST = """
import os
import django.test, pytest_django
from django.core.mail import send_mail
from clusterkit import blocking

send_mail("Hello", "text", "shop@example.com", ["ann@example.com"])
print("in a child:", blocking.in_process(os.getpid) != os.getpid())
"""


@pytest.fixture
def shop(new_project, store_url):
    """A project whose real database must keep its one order."""
    shop = new_project(store_url, INSTALLED_APPS=["shop"]).migrate()
    shop.query("insert into shop_order values (777)")
    yield shop
    assert shop.query("select id from shop_order") == [(777,)]


@pytest.mark.parametrize("processes", ["1", "2"])
def test_djangos_runner(shop, processes):
    output = shop.manage("test", "shop.scores", "--noinput", "--parallel", processes)
    assert "Ran 10 tests" in output


def test_pytest_django(shop):
    shop.write("test_scores.py", UNDER_PYTEST)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "pytest_django.plugin", "--ds=settings"],
        cwd=shop.folder,
        env=shop.environment
        | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, "12 passed" in done.stdout) == (0, True), done.stdout
    assert "teardown test databases" not in done.stdout  # it only warns of that error


def test_a_program_that_only_imports_the_tools_of_tests_has_children(new_project):
    shop = new_project(EMAIL_BACKEND="django.core.mail.backends.locmem.EmailBackend")
    shop.environment.pop("PYTEST_VERSION", None)
    assert "in a child: True" in shop.manage("shell", "-v0", "-c", NO_TEST)
