"""A project with Django's admin, and its pages in a browser or in Django's client."""

import json
import re
from contextlib import contextmanager
from uuid import uuid4

from tests.fronts.django_app.projects import Project
from tests.programs import missing

LIST = "/admin/clusterkit/taskrecord/"
CONTRIB = ("admin", "auth", "contenttypes", "sessions", "messages", "staticfiles")
SETTINGS = {
    "INSTALLED_APPS": [
        *("clusterkit.django", "shop"),
        *(f"django.contrib.{name}" for name in CONTRIB),
    ],
    "MIDDLEWARE": [
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    "TEMPLATES": [
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {
                "context_processors": [
                    "django.template.context_processors.request",
                    "django.contrib.auth.context_processors.auth",
                    "django.contrib.messages.context_processors.messages",
                ]
            },
        }
    ],
    "PASSWORD_HASHERS": [
        "django.contrib.auth.hashers.MD5PasswordHasher"
    ],  # it is quick
    "ROOT_URLCONF": "shop.urls",
    "ALLOWED_HOSTS": ["127.0.0.1", "testserver"],
    "STATIC_URL": "/static/",
}


@contextmanager
def admin_project(folder, url):
    """Yield a project with a host, the superuser ann, and bob, who may only view records."""
    with Project(folder, url, **SETTINGS) as shop:
        shop.migrate().host()
        auth = shop.module("django.contrib.auth.models")
        auth.User.objects.create_superuser("ann", password="invented")
        viewer = auth.User.objects.create_user("bob", is_staff=True)
        permission = auth.Permission.objects.get(codename="view_taskrecord")
        viewer.user_permissions.add(permission)
        yield shop


def clear(shop):
    """Delete the records and the history of earlier tests."""
    shop.records.all().delete()
    shop.module("django.contrib.admin.models").LogEntry.objects.all().delete()


def client_of(shop, name):
    client = shop.module("django.test").Client()
    users = shop.module("django.contrib.auth.models").User.objects
    client.force_login(users.get(username=name))
    return client


@contextmanager
def admin_page(shop):
    """Yield a browser's page with the list, as the superuser sees it on a laptop."""
    from tests.fronts.web.dashboard.chromium import PROGRAM, chromium

    if PROGRAM is None:
        missing("Chromium", "chromium")
    address = shop.module("shop.support").serve_http()
    with chromium() as browser:
        page = browser.new_page(viewport={"width": 1280, "height": 800})
        page.goto(address + LIST)
        page.fill("#id_username", "ann")
        page.fill("#id_password", "invented")
        page.get_by_role("button", name="Log in").click()
        yield page


def listed(html):
    return re.findall(r'name="_selected_action" value="(.+?)"', html)


def search(page, words):
    page.fill("#searchbar", words)
    with page.expect_navigation():
        page.press("#searchbar", "Enter")
    return listed(page.content())


def add_record(shop, *args, error=None, **fields):
    """Store a failed record in a queue that no host serves, and return its id."""
    errors = [{"exception_class_path": "builtins.OSError", "traceback": error}]
    fields = {
        "id": str(uuid4()),
        "path": "shop.jobs.echo",
        "status": "FAILED",
        "backend": "default",
        "queue_name": "unserved",
        "priority": 0,
        "args": json.dumps(args),
        "kwargs": "{}",
        "errors": json.dumps(errors if error else []),
    } | fields
    shop.records.create(**fields)
    return fields["id"]


def history(shop):
    entries = shop.module("django.contrib.admin.models").LogEntry.objects
    return shop.module("builtins").list(entries.values_list("object_id", flat=True))
