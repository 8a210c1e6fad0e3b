"""Real hosts on PostgreSQL get a release that kills them, and then its rollback.

With `-n 0 -s` the test prints the deaths.
"""

import shutil
import signal
from collections import Counter
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit.durable.posts.post import SET_ASIDE
from clusterkit.entities.failures import HELD
from tests.durable.hosts import Hosts, until_hosted_by
from tests.durable.world import insist

from .real_shop import LARGE, release

pytestmark = pytest.mark.timeout(900)

APP = """
from real_shop import release, shorten_pauses

shorten_pauses()
Good, Bad = release(is_bad=False), release(is_bad=True)
"""

HOSTS = "one", "two"

LINES = 3
"""Receivers of posts. Each gets every third number."""

Shop = release(is_bad=False)

POST = f"select 1 from ck_post where key = 'line {LARGE % LINES}'"
IS_POST_HELD = f"{POST} and tries >= {HELD}"
IS_SAGA_HELD = f"""
select 1 from ck_answer where key = 'order {LARGE}' and position('HostDied' in data) > 0"""
IS_DONE = f"""select 1 where not exists (
  select 1 from ck_task union all select 1 from ck_post where due < {SET_ASIDE})"""


class Deployment:
    """Two hosts under a supervisor, and a client that orders and posts all the time.

    Attributes:
        deaths: By the signal.
        sent: The numbers of the orders, and of the posts.
    """

    def __init__(self, hosts, query):
        self.hosts, self.query = hosts, query
        self.deaths, self.sent, self.is_closing = Counter(), [], False
        self._watches = []

    async def start(self, name, code):
        await self.hosts.start(name, f"shop:{code}")

    async def supervise(self, name):
        """Start a host of the bad release after each death, also one before it is ready."""
        with trio.CancelScope() as watch:
            self._watches.append(watch)
            while True:
                with trio.CancelScope(shield=True), suppress(AssertionError):
                    await self.start(name, "Bad")
                self.deaths[signal.Signals(-await self.hosts.wait(name)).name] += 1
        self.hosts.send(name, signal.SIGTERM)
        await self.hosts.wait(name)

    def end_bad_release(self):
        for watch in self._watches:
            watch.cancel()

    async def load(self, client, first):
        """Send one line of posts, and an order for each."""
        line = client.entity(Shop, f"line {first}")
        for number in count(first, LINES):
            order = client.entity(Shop, f"order {number}")
            await insist(order.idempotent("order").post, Shop.order, number)
            await insist(line.idempotent(f"post {number}").post, Shop.enter, number)
            self.sent.append(number)
            if self.is_closing:
                return
            await trio.sleep(0.1)

    async def until(self, sql):
        """Wait until a query has a row."""
        with trio.fail_after(300):
            while not await run_sync(self.query, sql):
                await trio.sleep(0.1)


async def test_work_outlasts_a_release_that_kills_its_process(tmp_path, postgres):
    postgres.execute(f"create database {(database := postgres.fresh_name())}")
    query = partial(postgres.execute, database=database)
    shutil.copy(Path(__file__).with_name("real_shop.py"), tmp_path)
    (tmp_path / "shop.py").write_text(APP)

    with Hosts(tmp_path, postgres.url(database)) as hosts:
        team = Deployment(hosts, query)
        for name in HOSTS:
            await team.start(name, "Good")
        async with hosts.client() as client:
            await until_hosted_by(client, "shop", [*"abcdefghijkl"], HOSTS)
            await client.entity(Shop, "first").call(Shop.journal)
            async with trio.open_nursery() as load:
                async with trio.open_nursery() as supervisor:
                    for name in HOSTS:
                        await hosts.end(name)
                        supervisor.start_soon(team.supervise, name)
                    for first in range(LINES):
                        load.start_soon(team.load, client, first)
                    await team.until(IS_SAGA_HELD)
                    await team.until(IS_POST_HELD)
                    team.end_bad_release()
                for name in HOSTS:
                    await team.start(name, "Good")
                team.is_closing = True
            await team.until(IS_DONE)

            async def journal(key):
                return await insist(client.entity(Shop, key).call, Shop.journal)

            ends = {n: await journal(f"order {n}") for n in team.sent}
            lines = [await journal(f"line {n}") for n in range(LINES)]

    print(f"{len(ends)} orders, {dict(team.deaths)}")  # noqa: T201
    assert team.deaths.keys() == {"SIGSEGV", "SIGKILL"}
    assert query("select key from ck_post") == []

    runs = {*(tmp_path / "steps").read_text().splitlines()}
    steps = Counter(run.rpartition(" ")[0] for run in runs)
    assert set(steps.values()) == {1}
    for n, end in ends.items():
        assert (end, steps[f"{n} charge"], steps[f"{n} ship"]) == (["done"], 1, 1)
    assert not any(step.endswith("refund") for step in steps)
    for n, line in enumerate(lines):
        due = [str(number) for number in team.sent if number % LINES == n]
        assert line == due
