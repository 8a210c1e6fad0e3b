"""Drawn histories of kills, deploys, freezes, partitions and outages among busy hosts."""

from collections import defaultdict
from contextlib import suppress
from itertools import count, pairwise
from math import inf

import pytest
import trio
from django.db import OperationalError

from clusterkit.errors import StoreDown
from tests.fronts.django_app.virtual.shops import DAY, play
from tests.promises import OVERTIME, Promise

HISTORIES = 16
QUEUES = [{}, {"per_host": 2}, {"per_host": 2, "concurrency": 3}, {"rate": (2, 1)}]
SAFE = 25
"""A host that is away for fewer seconds keeps its tasks. The rest of 30 is for reconnecting."""


class History:
    """Each host has one fault after another, while the database has faults of its own."""

    def __init__(self, shop):
        self.shop, self.sim, self.rng = shop, shop.sim, shop.sim.generator("history")
        self.queue, self.names = self.rng.choice(QUEUES), count()
        self.absences = defaultdict(list)  # those that may cost a host its tasks
        self.finished, self.last_absence = {}, {}

    async def run(self):
        shop, hosts = self.shop, "abc"[: self.rng.choice([1, 2, 2, 3])]
        shop.after_write = self.after_write
        for name in hosts:
            await shop.host(name, self.queue)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.disturb_database)
            for name in hosts:
                nursery.start_soon(self.disturb, name)
        await trio.sleep(15)
        with Promise("django-task-restarts"):
            running = [name for name, _ in shop.running()]
            assert len(running) == len({*running}), "an old attempt goes on"
        for name in shop.ids:
            shop.release(name)
        await trio.sleep(20)
        await self.sim.skip(DAY)  # a task pauses after several deaths
        with Promise("django-task-survives"):
            await shop.finish(90 + OVERTIME)
        for name in shop.ids:
            self.judge(name, [run for run in shop.runs if run.name == name])

    def judge(self, name, runs):
        shop = self.shop
        with Promise("django-task-survives"):
            assert any(run.has_returned for run in runs), runs
            assert shop.status(name) == (
                "FAILED" if shop.errors[name] else "SUCCESSFUL"
            )
        with Promise("django-finished-task-stays"):
            assert runs[-1].began <= self.finished[shop.ids[name].replace("-", "")]
        with Promise("django-task-twice", "django-task-restarts"):
            for first, second in pairwise(runs):
                assert any(
                    since <= second.began and first.began <= end
                    for since, end in self.absences[first.host]
                ), (first, second)

    def after_write(self):
        sql = "select id from clusterkit_taskrecord where finished_at is not null"
        for (key,) in self.shop.store.execute(sql):
            self.finished.setdefault(key, trio.current_time())
        if self.rng.random() < 0.05:
            raise OperationalError("the answer was lost")

    async def disturb_database(self):
        await trio.sleep(self.rng.uniform(0, 40))
        if seconds := self.rng.choice([0, 3, 40]):
            self.shop.store.fail_requests(1)
            await trio.sleep(seconds)
            self.shop.store.fail_requests(0)

    async def disturb(self, name):
        rng, shop = self.rng, self.shop
        for _ in range(2):
            for _ in range(4):
                task, seconds = next(self.names), rng.choice([0, 0.5, 4, 20, 100])
                shop.errors[task] = rng.choice([None, None, OSError])
                after = rng.choice([None, None, 10])
                shop.enqueue(task, seconds, after=after, priority=rng.randrange(3))
            await trio.sleep(rng.uniform(3, 8))
            fault = rng.choice([self.kill, self.deploy, self.freeze, self.cut_off])
            await fault(name, rng.choice([2, 10, 20, 40]))

    async def kill(self, name, seconds):
        self.absences[self.shop.hosts[name]].append((trio.current_time(), inf))
        await self.sim.crash(name, silent=self.rng.random() < 0.5)
        await trio.sleep(seconds / 2)
        await self.restart(name)

    async def deploy(self, name, seconds):
        with trio.move_on_after(seconds):
            await self.sim.stop(name)
        await (self.kill(name, 0) if name in self.sim.nodes else self.restart(name))

    async def restart(self, name):
        while True:
            with suppress(StoreDown):
                return await self.shop.host(name, self.queue)

    async def freeze(self, name, seconds):
        self.sim.pause(name)
        await self.stay_away(name, seconds)
        self.sim.resume(name)

    async def cut_off(self, name, seconds):
        others = [other for other in self.shop.hosts if other != name]
        self.sim.partition([name], others)
        self.shop.store.down(name, silent=self.rng.random() < 0.5)
        await self.stay_away(name, seconds)
        self.shop.store.up(name)
        self.sim.network.heal()

    async def stay_away(self, name, seconds):
        """An outage may join two absences, since the host cannot beat between them."""
        host, now = self.shop.hosts[name], trio.current_time()
        sql = "select max(stamp) from ck_state where kind = '_pulse' and key like :key"
        stamp = self.shop.store.execute(sql, key=f"{name} %")
        former_stamp, former = self.last_absence.get(host, (None, 0))
        missed = former if stamp == former_stamp else 0
        self.last_absence[host] = stamp, missed + seconds
        if missed + seconds > SAFE:
            self.absences[host].append((now + SAFE - missed, now + seconds + 1))
        await trio.sleep(seconds)


@pytest.mark.parametrize("number", range(HISTORIES))
def test_each_task_finishes_and_only_a_lost_host_repeats_one(sim_seed, number):
    play(lambda shop: History(shop).run(), sim_seed * HISTORIES + number)


def test_a_seed_repeats_its_history():
    first, second = (play(lambda shop: History(shop).run(), 1) for _ in range(2))
    assert first == second
