"""Django projects for these tests."""

from contextlib import ExitStack
from itertools import count

import django
import pytest

from tests.fronts.django_app.projects import Project


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """The tests of hosts and workers are slow, so CI runs them only on PostgreSQL."""
    slow = tuple(f"tests/fronts/django_app/test_{it}.py" for it in ("hosts", "workers"))
    for item in items:
        if item.nodeid.startswith(slow) and item.nodeid.endswith("[sqlite]"):
            item.add_marker("release")


@pytest.fixture(scope="session", autouse=True)
def _supported_django():
    if django.VERSION < (5, 2):  # the lowest version is there for the tests of posts
        pytest.skip("the app needs Django 5.2")


@pytest.fixture
def new_project(tmp_path):
    """Makes a `Project` that is not migrated yet, and ends its processes after the test."""
    folders = (tmp_path / f"project{number}" for number in count())
    with ExitStack() as stack:
        yield lambda *args, **settings: stack.enter_context(
            Project(next(folders), *args, **settings)
        )


@pytest.fixture(scope="session")
def idle(tmp_path_factory):
    """A migrated project without a host, which many tests share."""
    with Project(tmp_path_factory.mktemp("idle"), queues=["default", "mail"]) as shop:
        yield shop.migrate()


# In random order, each change of the database starts a new host. So CI has only one.
@pytest.fixture(
    scope="module",
    params=["sqlite", pytest.param("postgres", marks=pytest.mark.release)],
)
def shared_url(request, tmp_path_factory):
    """As `store_url`, for a project that the tests of a file share."""
    if request.param == "sqlite":
        return str(tmp_path_factory.mktemp("store") / "app.db")
    server = request.getfixturevalue("postgres_server")
    server.start()
    return server.fresh_url()
