"""The commands of the chat's Dockerfile and compose.yaml, as processes on loopback.

Each service gets a loopback address in place of its network, and ports that no other
test binds on all addresses. PostgreSQL is that of the tests.
"""

import json
import os
import random
import re
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import httpx
import pytest
import yaml

from clusterkit import Config
from tests.docs.checkouts import ROOT

from .servers import EXAMPLES, load

SERVICES = yaml.safe_load((EXAMPLES / "compose.yaml").read_text())["services"]
DOCKERFILE = (EXAMPLES / "Dockerfile").read_text()
HOSTS = ["one", "two", "three"]


def instruction(name):
    return re.search(rf"^{name} (.*)", DOCKERFILE, re.MULTILINE)[1]


class Containers(ExitStack):
    def __init__(self, folder, store):
        super().__init__()
        self.folder, self.store, self.processes = folder, store, {}
        subnet = "127.{}.{}".format(*random.SystemRandom().sample(range(1, 255), 2))
        self.addresses = {name: f"{subnet}.{n}" for n, name in enumerate(SERVICES, 1)}
        *files, _ = instruction("COPY").split()
        for file in files:
            shutil.copy(EXAMPLES / SERVICES["web"]["build"]["context"] / file, folder)

    def local(self, name, text):
        """Return a word of a service, with the addresses and ports of this test."""
        if urlsplit(text).hostname == "db":
            return self.store
        text = re.sub(r"\$\{(\w+).*?\}", r"a-\1-for-the-test", text)
        text = re.sub(r"0\.0\.0\.0|127\.0\.0\.1", self.addresses[name], text)
        text = re.sub(r"[a-z]+(?=:7022)", lambda host: self.addresses[host[0]], text)
        text = re.sub(r"^/state", str(self.folder), text)
        return re.sub(r"\b(7022|8022|8000)\b", r"1\1", text)

    def popen(self, name, command, **options):
        image = dict(pair.split("=") for pair in instruction("ENV").split())
        variables = image | SERVICES[name]["environment"]
        program, *words = (self.local(name, word) for word in command)
        return subprocess.Popen(
            [Path(sys.executable).with_name(program), *words],
            cwd=self.folder,
            env={key: self.local(name, value) for key, value in variables.items()}
            | {"PYTHONPATH": str(ROOT), "PATH": os.defpath},
            **options,
        )

    def up(self, *names):
        for name in names:
            command = SERVICES[name].get("command") or json.loads(instruction("CMD"))
            self.processes[name] = self.enter_context(self.popen(name, command))
            self.callback(self.processes[name].kill)
        for name in names:
            _, *check = SERVICES[name]["healthcheck"]["test"]
            while self.popen(name, check, stderr=subprocess.DEVNULL).wait():
                assert self.processes[name].poll() is None
                time.sleep(0.5)  # noqa: TID251 - between two health checks


def snapshot(http):
    with http.stream("GET", "/events") as response:
        return next(line for line in response.iter_lines() if line.startswith("data:"))


def test_the_chat_outlasts_two_of_its_hosts(tmp_path, postgres_url):
    with Containers(tmp_path, postgres_url) as containers:
        containers.up(*SERVICES["web"]["depends_on"])
        containers.up("web")
        url = containers.local("web", "http://127.0.0.1:8000/chats/mine")
        with httpx.Client(base_url=url, trust_env=False, timeout=60) as http:
            key = {"Idempotency-Key": "first"}
            http.post(
                "/ask", json={"text": "hello there"}, headers=key
            ).raise_for_status()
            http.post("/stop").raise_for_status()
            for name in HOSTS[:2]:
                containers.processes[name].terminate()
                assert containers.processes[name].wait(60) == 0
                assert '"last_number":2' in snapshot(http)
                assert "hello there" in http.get("/history?before=3").text
    assert len(list(tmp_path.rglob("*.state"))) == len(HOSTS)


@pytest.mark.usefixtures("own_names")
def test_a_host_has_the_time_to_finish_an_answer():
    needed = (
        load("chat").Chat._clusterkit_tasks["answer"].grace + Config().drain_timeout
    )
    for name in HOSTS:
        assert int(SERVICES[name]["stop_grace_period"].removesuffix("s")) > needed
