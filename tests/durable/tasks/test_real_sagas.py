"""Random sagas on real processes and PostgreSQL, through kills, deploys and a bad release."""

import random
import signal
import sys
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from trio.to_thread import run_sync

from tests.durable.hosts import Hosts, environment, until_hosted_by
from tests.waiting import until

from . import players
from .random_sagas import check

pytestmark = pytest.mark.timeout(600)

RELEASES = """
from clusterkit.sagas.waits.volatile_state import VolatileState
from tests.durable.tasks.players import release

VolatileState.refuse_timer = lambda _: None  # as the fixture `loop_timers` does
Good, Bad = release({0!r}), release({0!r}, {1!r}, "condition")
"""
PROBES = [str(number) for number in range(40)]


class Cluster:
    """Two hosts, each with its options for `Hosts.start`, and the sagas that they have got."""

    def __init__(self, folder, hosts, options, client, execute, name):
        self.hosts, self.options, self.client = hosts, options, client
        self.journal, self.execute = players.Journal(folder), execute
        self.name, self.rng, self.keys = name, random.Random(name), []

    async def begin(self, count=12):
        """Begin some sagas, and return amid their steps."""
        keys = [f"{self.name} {len(self.keys) + number}" for number in range(count)]
        self.keys += keys
        for key in keys:
            await self.client.call(f"player/{key}", "begin")
        lines = self.rng.randrange(count, 3 * count)
        await until(lambda: sum(len([*self.journal[k]]) for k in keys) >= lines, 120)

    async def are_hosts(self, *names):
        await until_hosted_by(self.client, "player", PROBES, names)

    async def replace(self, host, number=signal.SIGTERM, release="Good"):
        await self.hosts.end(host, number)
        await self.are_hosts(*self.options.keys() - {host})
        await self.hosts.start(host, f"releases:{release}", **self.options[host])
        await self.are_hosts(*self.options)

    async def until_one_is_stuck(self):
        command = [sys.executable, "-m", "clusterkit", "--port"]
        command += [self.hosts.addresses["one"].split(":")[1], "tasks", "--failed"]
        listed = b""
        with trio.fail_after(120):
            while not (b"stuck" in listed and b"random_sagas.py:" in listed):
                await self.begin()
                ran = await trio.run_process(
                    command, env=environment(), capture_stdout=True
                )
                listed = ran.stdout

    async def audit(self):
        with trio.move_on_after(180):
            while await run_sync(self.execute, "select 1 from ck_task"):
                await trio.sleep(0.1)
        for key in self.keys:
            updates = await self.client.call(f"player/{key}", "updates")
            check(key, [*self.journal[key]], updates)


@asynccontextmanager
async def open_cluster(folder, postgres, name, loop, bug, **options):
    postgres.execute(f"create database {(database := postgres.fresh_name())}")
    (folder / "releases.py").write_text(RELEASES.format(loop, bug))
    with Hosts(folder, postgres.url(database)) as hosts:
        for host, more in options.items():
            await hosts.start(host, "releases:Good", **more)
        async with hosts.client() as client:
            execute = partial(postgres.execute, database=database)
            cluster = Cluster(folder, hosts, options, client, execute, name)
            await cluster.are_hosts(*options)
            yield cluster
            await cluster.audit()


@pytest.mark.parametrize(
    ("loop", "module", "bug"),
    [("trio", "clusterkit", "hook"), ("asyncio", players.__name__, "saga")],
    ids=["trio", "uvloop"],
)
async def test_each_saga_has_the_effects_of_one_run(
    tmp_path, postgres, loop, module, bug
):
    hosts = {"one": {"module": module}, "two": {"module": module}}
    async with open_cluster(tmp_path, postgres, loop, loop, bug, **hosts) as cluster:
        await cluster.begin()
        await cluster.replace("one", release="Bad")
        await cluster.until_one_is_stuck()
        await cluster.replace("one")
        await cluster.begin()
        await cluster.replace("two", signal.SIGKILL)
