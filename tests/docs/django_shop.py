"""The Django project that a reader of "From Celery, in Django" already has."""

SETTINGS = """
SECRET_KEY = "test"
ALLOWED_HOSTS = ["testserver"]
INSTALLED_APPS = ["shop"]
ROOT_URLCONF = "urls"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
TIME_ZONE = "Europe/Berlin"
MANAGERS = [("Boss", "boss@example.com")]
EMAIL_BACKEND = "mail_server.Backend"
"""

MANAGE = """
from django.core.management import execute_from_command_line

execute_from_command_line()
"""

URLS = """
from django.urls import path
from shop import views

urlpatterns = [path("checkout", views.checkout), path("upload", views.upload)]
"""

MODELS = """
from django.db import models

class Order(models.Model):
    email = models.EmailField()
    item = models.TextField()
    created = models.DateTimeField(auto_now_add=True)

class Photo(models.Model):
    file = models.FileField()
"""

IMAGES = """
import os
from pathlib import Path

def make_thumbnail(path):
    if not Path("crashed").exists():
        Path("crashed").touch()
        os._exit(1)
    os.link(path, path + ".small")
"""
"""The first thumbnail kills its process."""

MAIL_SERVER = """
from pathlib import Path
from django.core.mail.backends.base import BaseEmailBackend
from clusterkit import RetryAfter

class Backend(BaseEmailBackend):
    def send_messages(self, messages):
        if Path("outage").exists():
            raise RetryAfter(3600) from ConnectionRefusedError("no mail server")
        with open("mails", "a") as mails:
            mails.writelines(f"{m.to[0]} {m.subject}: {m.body}\\n" for m in messages)
"""
"""A failed mail pauses for an hour, as it does late in an outage."""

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
"""The two fixtures that the page takes from pytest-django.

That plugin is not installed, because it would load itself into every run of pytest.
"""

FILES = {
    "manage.py": MANAGE,
    "urls.py": URLS,
    "mail_server.py": MAIL_SERVER,
    "mails": "",
    "django_fixtures.py": FIXTURES,
    "shop/__init__.py": "",
    "shop/migrations/__init__.py": "",
    "shop/models.py": MODELS,
    "shop/images.py": IMAGES,
}
