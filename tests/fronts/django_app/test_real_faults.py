"""Drawn kills, deploys, freezes and outages among real hosts. `virtual/` has many more."""

import json
import signal
import time
from collections import Counter
from contextlib import ExitStack
from itertools import count
from random import Random

import pytest

from tests.fronts.django_app.projects import starts, until
from tests.promises import Promise

HISTORIES = 3


class History:
    """Three hosts run tasks, each of which enqueues another."""

    def __init__(self, shop, postgres, seed):
        self.shop, self.postgres, self.rng = shop, postgres, Random(seed)
        self.names = (f"host{number}" for number in count())
        self.hosts = [shop.host(next(self.names)) for _ in range(3)]
        self.tasks, self.lost_hosts = [], set()

    def run(self):
        faults = [self.kill, self.deploy, self.freeze, self.outage]
        faults += self.rng.choices(faults, k=2)
        self.rng.shuffle(faults)
        for fault in faults:
            self.keep_busy()
            fault(self.rng.choice(self.hosts))
        until(lambda: not self.shop.unfinished())

    def keep_busy(self):
        """Enqueue a batch, and return once a drawn part of it has begun."""
        for _ in range(20):
            self.tasks.append(name := f"task {len(self.tasks)}")
            seconds = self.rng.choice([0, 0.05, 0.3, 1])
            self.shop.jobs.work.enqueue(name, seconds, f"after {name}")
        batch, goal = {*self.tasks[-20:]}, self.rng.randint(1, 15)
        until(lambda: len(batch & starts(self.shop).keys()) >= goal)

    def replace(self, host):
        self.hosts[self.hosts.index(host)] = self.shop.host(next(self.names))

    def kill(self, host):
        self.lost_hosts.add(host.name)
        host.kill(), host.wait()
        self.replace(host)

    def deploy(self, host):
        host.terminate()
        self.replace(host)
        assert host.wait(60) == 0

    def freeze(self, host):
        began = time.monotonic()
        self.shop.freeze(host)
        self.keep_busy()
        host.send_signal(signal.SIGCONT)
        if time.monotonic() - began > 20:  # on a slow machine
            self.lost_hosts.add(host.name)

    def outage(self, _):
        """Crash PostgreSQL, or lock SQLite, until a task has ended meanwhile."""
        shop, name = self.shop, f"held {len(self.tasks)}"
        shop.jobs.hold.using(priority=1).enqueue(name)
        shop.begun(name)
        with ExitStack() as stack:
            if self.postgres:
                shop.module("django.db").connection.close()
                self.postgres.stop(signal.SIGQUIT)
                stack.callback(self.postgres.start)
            else:
                stack.enter_context(shop.module("django.db.transaction").atomic())
            shop.release(name)
            until(lambda: shop.notes("end", name))

    def judge(self):
        sql = "select args, status, worker_ids, errors from clusterkit_taskrecord"
        attempts = Counter()
        for args, status, hosts, errors in self.shop.query(sql):
            attempts[json.loads(args)[0]] += len(json.loads(hosts))
            with Promise("django-task-survives"):
                assert status == "SUCCESSFUL", errors
            with Promise("django-task-twice"):
                assert {*json.loads(hosts)[:-1]} <= self.lost_hosts, args
        with Promise("django-task-twice"):
            assert starts(self.shop) <= attempts
        with Promise("django-task-survives"):
            ended = {note["name"] for note in self.shop.notes("end")}
            assert ended >= {*self.tasks, *(f"after {name}" for name in self.tasks)}


@pytest.mark.parametrize("number", range(HISTORIES))
def test_each_task_finishes_and_only_a_killed_host_repeats_one(
    new_project, store_url, request, sim_seed, number
):
    is_postgres = store_url.startswith("postgresql:")
    postgres = request.getfixturevalue("postgres") if is_postgres else None
    shop = new_project(store_url, {"default": {"per_host": 2}}).migrate()
    history = History(shop, postgres, sim_seed * HISTORIES + number)
    history.run()
    history.judge()
