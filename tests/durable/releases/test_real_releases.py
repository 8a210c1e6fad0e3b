"""Real hosts on PostgreSQL get a release that kills them, and then its rollback.

With `-n 0 -s` the test prints the deaths, and what has become of the culprits.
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
from tests.durable.hosts import ROOT, Hosts, until_hosted_by
from tests.durable.world import insist

from .real_shop import LARGE, release

pytestmark = pytest.mark.timeout(900)

APP = """
from real_shop import release, shorten_pauses

shorten_pauses()
Good, Bad = release(is_bad=False), release(is_bad=True)
"""

LINES = 3
"""Receivers of posts. Each gets every third number."""

Shop = release(is_bad=False)

POST = f"select 1 from ck_post where key = 'line {LARGE % LINES}'"
IS_POST_HELD = f"{POST} and tries >= {HELD}"
IS_POST_SET_ASIDE = f"{POST} and due = {SET_ASIDE}"
IS_SAGA_HELD = f"""
select 1 from ck_answer where key = 'order {LARGE}' and position('HostDied' in data) > 0"""
HAS_SAGA_ENDED = f"""
select 1 from ck_state where key = 'order {LARGE}' and position('Task' in value) > 0"""
IS_DONE = f"""select 1 where not exists (
  select 1 from ck_task union all select 1 from ck_post where due < {SET_ASIDE})"""


class Deployment:
    """Two hosts under a supervisor, and a client that orders and posts all the time.

    Attributes:
        deaths: By the signal.
        sent: The numbers of the orders, and of the posts.
    """

    def __init__(self, hosts, packages, query):
        self.hosts, self.packages, self.query = hosts, packages, query
        self.deaths, self.sent, self.is_closing = Counter(), [], False
        self._watches = []

    async def start(self, name, code):
        await self.hosts.start(name, f"shop:{code}", package=self.packages[name])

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

    async def until(self, *queries):
        """Wait until one of the queries has a row."""
        with trio.fail_after(300):
            while not await run_sync(self.query, " union all ".join(queries)):
                await trio.sleep(0.1)


@pytest.mark.parametrize("beside", ["new_host", "old_host"])
async def test_work_outlasts_a_release_that_kills_its_process(
    tmp_path, postgres, request, beside
):
    is_mixed = beside == "old_host"
    other = request.getfixturevalue("release_without_holds") if is_mixed else ROOT
    postgres.execute(f"create database {(database := postgres.fresh_name())}")
    query = partial(postgres.execute, database=database)
    shutil.copy(Path(__file__).with_name("real_shop.py"), tmp_path)
    (tmp_path / "shop.py").write_text(APP)

    with Hosts(tmp_path, postgres.url(database)) as hosts:
        team = Deployment(hosts, {"one": ROOT, "two": other}, query)
        for name in team.packages:
            await team.start(name, "Good")
        async with hosts.client() as client:
            await until_hosted_by(client, "shop", [*"abcdefghijkl"], team.packages)
            await client.entity(Shop, "first").call(Shop.journal)
            async with trio.open_nursery() as load:
                async with trio.open_nursery() as supervisor:
                    for name in team.packages:
                        await hosts.end(name)
                        supervisor.start_soon(team.supervise, name)
                    for first in range(LINES):
                        load.start_soon(team.load, client, first)
                    await team.until(IS_SAGA_HELD, *[HAS_SAGA_ENDED] * is_mixed)
                    await team.until(IS_POST_HELD, *[IS_POST_SET_ASIDE] * is_mixed)
                    team.end_bad_release()
                # Alone, the host of 0.4.0 gets all that the other has held.
                for name in ["two"] if is_mixed else team.packages:
                    await team.start(name, "Good")
                team.is_closing = True
            await team.until(IS_DONE)

            async def journal(key):
                return await insist(client.entity(Shop, key).call, Shop.journal)

            ends = {n: await journal(f"order {n}") for n in team.sent}
            lines = [await journal(f"line {n}") for n in range(LINES)]

    set_aside = query("select key from ck_post")
    given_up = [n for n, end in ends.items() if end == ["TaskGaveUp"]]
    print(f"{len(ends)} orders, {dict(team.deaths)}, {given_up=}, {set_aside=}")  # noqa: T201
    assert team.deaths.keys() == {"SIGSEGV", "SIGKILL"}
    if not is_mixed:
        assert (given_up, set_aside) == ([], [])

    # A host of 0.4.0 may give work up, but none is doubled, refunded or lost in silence.
    runs = {*(tmp_path / "steps").read_text().splitlines()}
    steps = Counter(run.rpartition(" ")[0] for run in runs)
    assert set(steps.values()) == {1}
    for n in ends.keys() - {*given_up}:
        assert (ends[n], steps[f"{n} charge"], steps[f"{n} ship"]) == (["done"], 1, 1)
    assert not any(step.endswith("refund") for step in steps)
    for n, line in enumerate(lines):
        due = [str(number) for number in team.sent if number % LINES == n]
        assert line == [number for number in due if number in line]
        assert len(due) - len(line) == set_aside.count((f"line {n}",))
