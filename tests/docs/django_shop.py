"""The Django project that a reader of "From Celery, in Django" already has."""

from __future__ import annotations

import json
import os
import re
import sys
import threading
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import trio

from tests.waiting import eventually

from .checkouts import ROOT
from .terminal import Terminal

SETTINGS = """
SECRET_KEY = "test"
ALLOWED_HOSTS = ["testserver"]
INSTALLED_APPS = ["django.contrib.sessions", "shop"]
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

def resize(path):
    if not Path("crashed").exists():
        Path("crashed").touch()
        os._exit(1)
    os.link(path, path + ".small")
"""
"""The first thumbnail kills its process."""

PAYMENTS = """
def pay_back(order_id, idempotency_key):
    with open("payments", "a") as payments:
        print(idempotency_key, file=payments)
    return "R-1"
"""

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

CUSTOMER = """
import django, io
from django.test import Client

django.setup()
Client().post("/checkout", {"email": "bob@example.com", "item": "milk"})
Client().post("/upload", {"file": io.BytesIO(b"a photo")})
"""

FILES = {
    "manage.py": MANAGE,
    "urls.py": URLS,
    "mail_server.py": MAIL_SERVER,
    "mails": "",
    "customer.py": CUSTOMER,
    "shop/__init__.py": "",
    "shop/migrations/__init__.py": "",
    "shop/models.py": MODELS,
    "shop/images.py": IMAGES,
    "shop/payments.py": PAYMENTS,
}


class Reader:
    """Types commands in the folder of a new project on PostgreSQL, and notes them."""

    def __init__(self, folder, postgres, supplier):
        self.folder, self.typed, self.port = folder, set(), None
        self.postgres, self.database = postgres, postgres.fresh_name()
        self.env = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(folder),
            "PYTHONPATH": str(ROOT),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "DJANGO_SETTINGS_MODULE": "settings",
        }
        postgres.execute(f"create database {self.database}")
        address = parse_qs(urlsplit(postgres.url()).query)
        default = {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": self.database,
            "USER": "postgres",
            "HOST": address["host"][0],
            "PORT": address["port"][0],
            "OPTIONS": {"application_name": "django"},
        }
        settings = (
            f"{SETTINGS}DATABASES = dict(default={default})\n"
            f"SUPPLIER_URL = 'http://127.0.0.1:{supplier.server_port}'\n"
        )
        self.save(FILES | {"settings.py": settings})
        self.run("python manage.py makemigrations --skip-checks")

    def start(self, command):
        self.typed.add(command)
        if self.port is not None and re.search("cluster-cli|py clusterkit", command):
            command += f" --port {self.port}"
        return closing(Terminal(command, self.folder, self.env))

    def run(self, command, status=0):
        with self.start(command) as terminal:
            assert terminal.end() == status, terminal.text
            return terminal.text

    @contextmanager
    def host(self, command):
        """Run a host on a free port, to which the other commands then go."""
        self.port = 0
        with self.start(command) as host:
            host.wait_for(" ring=ring\n")
            self.port = re.search(r"ready \S+@127.0.0.1:(\d+)", host.text)[1]
            yield host
            host.press_ctrl_c()
            assert host.end() == 0, host.text
        assert not re.search("KeyboardInterrupt|leaked", host.text), host.text

    def save(self, files):
        for name, text in files.items():
            (self.folder / name).parent.mkdir(exist_ok=True)
            (self.folder / name).write_text(text)

    def read(self, name):
        return (self.folder / name).read_text()

    def add_settings(self, text):
        self.save({"settings.py": self.read("settings.py") + text})

    def sql(self, statement):
        return self.postgres.execute(statement, self.database)

    def place_order_4711(self):
        """Order milk for Bob, and upload a photo."""
        self.sql("alter table shop_order alter id restart with 4711")
        self.run("python customer.py")


@contextmanager
def supplier_server():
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
        try:
            yield server
        finally:
            server.shutdown()


def wait_for(condition):
    return trio.run(eventually, condition)
