"""The shop and the Django app of "Your own tables" work."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from urllib.parse import parse_qs, urlsplit

import pytest

from tests.integration.nodes import COOKIE

from .checkouts import ROOT, run_python
from .pages import blocks

PAGE = ROOT / "docs" / "how-to" / "sqlalchemy-and-django.md"
SHOP = ROOT / "docs" / "examples" / "web" / "shop"


MODELS = """
import uuid
from django.db import models

class Member(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4)
    name = models.TextField()
    points = models.IntegerField(default=0)
"""

SIGN_UP = """
import time
from club.welcome import sign_up

member = sign_up("bob")
while not member.points:
    time.sleep(0.05)
    member.refresh_from_db()
print(member.points)
"""


@pytest.fixture
def database(postgres):
    """The name of an empty database."""
    name = postgres.fresh_name()
    postgres.execute(f"create database {name}")
    return name


def test_shops_own_tests_pass(postgres, database):
    # As in a user's project, without our configuration and plugins.
    options = ["-q", "-c", os.devnull, f"--rootdir={SHOP}", "-p", "no:cacheprovider"]
    run = run_python(
        *["-m", "pytest", *options, SHOP],
        DATABASE=postgres.url(database),
        PYTEST_DISABLE_PLUGIN_AUTOLOAD="1",
    )
    assert run.returncode == 0, run.stdout + run.stderr
    assert re.search(r"^6 passed in ", run.stdout, re.MULTILINE), run.stdout


@pytest.fixture
def project(tmp_path, postgres, database):
    """The variables for a Django project with the page's files, in `tmp_path`."""
    address = parse_qs(urlsplit(postgres.url()).query)
    default = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": database,
        "USER": "postgres",
        "HOST": address["host"][0],
        "PORT": address["port"][0],
    }
    files = {block.saved_as: block.text for block in blocks(PAGE) if block.saved_as}
    files["settings.py"] = (
        "INSTALLED_APPS = ['club', 'clusterkit.django']\n"
        f"DATABASES = { ({'default': default}) }"
    )
    files |= {"club/__init__.py": "", "club/models.py": MODELS}
    (tmp_path / "club").mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    return {
        "DJANGO_SETTINGS_MODULE": "settings",
        "PYTHONPATH": f"{ROOT}:{tmp_path}",
        "CLUSTERKIT_COOKIE": COOKIE,
        "XDG_STATE_HOME": str(tmp_path),
    }


def django(project, *words):
    run = run_python("-m", "django", *words, **project)
    assert run.returncode == 0, run.stdout + run.stderr
    return run


def test_django_test_passes(project):
    assert "Ran 1 test" in django(project, "test", "--noinput", "club").stderr


def test_django_host_gets_the_post_of_another_process(project, tmp_path):
    django(project, "migrate", "--run-syncdb")
    (command,) = re.findall(
        r"`python manage.py (clusterkit run .*?)`", PAGE.read_text()
    )
    with subprocess.Popen(
        [sys.executable, "-m", "django", *command.split(), "--port", "0"],
        cwd=tmp_path,
        env=os.environ | project,
        stdout=subprocess.PIPE,
    ) as host:
        try:
            assert host.stdout.readline()  # it has started
            shell = django(project, "shell", "-v", "0", "-c", SIGN_UP)
        finally:
            host.terminate()
            host.communicate()
    assert (shell.stdout, host.returncode) == ("100\n", 0)
