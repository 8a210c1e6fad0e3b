"""Committed posts arrive once, and their SQL applies once, through faults of real processes."""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from itertools import cycle

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit import blocking
from tests.durable.hosts import Hosts, environment, until_hosted_by
from tests.durable.transactions.faulty_shop import KEYS, TABLES, Till

TRANSACTIONS = int(os.environ.get("CLUSTERKIT_TEST_SQL_FAULTS", "0"))
"""How many transactions the writers begin. Each fault comes at least once."""

ENTITY = "tests.durable.transactions.faulty_shop:Till"
OTHERS = "from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()"


class Shop(ExitStack):
    """A database with a store, the hosts `a` and `b`, and two writers."""

    def __init__(self, postgres, folder, *, meet):
        super().__init__()
        name = postgres.fresh_name()
        postgres.execute(f"create database {name}")
        self.url, self.writers, self.hosts = postgres.url(name), {}, {}
        self.db = self.enter_context(postgres.connect(name))
        self.db.execute(TABLES)
        for host in "ab":
            (folder / host).mkdir()
            self.hosts[host] = self.enter_context(Hosts(folder / host, self.url))
        if meet:
            self.hosts["b"] = self.hosts["a"]

    async def rows(self, sql):
        return await run_sync(lambda: self.db.execute(sql).fetchall())

    async def until(self, condition):
        with trio.fail_after(100 + TRANSACTIONS / 10):
            while await self.rows(f"select {condition}") != [(True,)]:
                await trio.sleep(0.02)

    async def begun(self):
        return (await self.rows("select last_value from begun"))[0][0]

    async def go_on(self):
        """Wait until the writers have begun some more transactions."""
        goal = await self.begun() + random.randint(10, max(20, TRANSACTIONS // 40))
        await self.until(f"last_value >= {goal} from begun")

    async def start_host(self, name):
        await self.hosts[name].start(name, ENTITY)

    def start_writer(self, name):
        command = [sys.executable, "-m", "tests.durable.transactions.faulty_shop", name]
        self.writers[name] = subprocess.Popen(command, env=environment())
        self.callback(self.writers[name].wait)
        self.callback(self.writers[name].kill)

    def end_writer(self, name):
        self.writers[name].kill()
        assert self.writers[name].wait() == -signal.SIGKILL

    async def kill_host(self, name):
        await self.hosts[name].end(name, signal.SIGKILL)
        await self.start_host(name)

    async def kill_writer(self, name):
        self.end_writer(name)
        self.start_writer(name)

    async def pause_host(self, name):
        await self._pause(partial(self.hosts[name].send, name))

    async def pause_writer(self, name):
        await self._pause(self.writers[name].send_signal)

    async def _pause(self, send):
        send(signal.SIGSTOP)
        await self.go_on()
        send(signal.SIGCONT)

    async def cut_connections(self, _):
        await self.rows(f"select pg_terminate_backend(pid) {OTHERS}")

    async def taken(self):
        async with self.hosts["a"].client() as client:
            await until_hosted_by(client, "till", KEYS, self.hosts["a"].addresses)
            tills = {key: client.entity(Till, key) for key in KEYS}
            return {key: await till.call(Till.taken) for key, till in tills.items()}


@pytest.mark.timeout(120 + TRANSACTIONS // 5)
@pytest.mark.parametrize("meet", [False, True])
async def test_exactly_the_committed_posts_arrive_and_apply_once(
    postgres, tmp_path, monkeypatch, meet
):
    with Shop(postgres, tmp_path, meet=meet) as shop:
        monkeypatch.setenv("SHOP_DATABASE", shop.url)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(shop.start_host, "a")
            if not meet:
                nursery.start_soon(shop.start_host, "b")
        if meet:
            await shop.start_host("b")
        await shop.until("to_regclass('ck_post') is not null")
        for name in "ab":
            shop.start_writer(name)
        await shop.until("count(*) > 0 from bookings")
        faults = [shop.pause_host, shop.pause_writer, shop.cut_connections]
        faults += [shop.kill_writer, shop.kill_host]
        for count, fault in enumerate(cycle(faults), 1):
            await fault(random.choice("ab"))
            await shop.go_on()
            if count >= len(faults) and await shop.begun() >= TRANSACTIONS:
                break
        for name in "ab":
            shop.end_writer(name)
        await shop.until(f"count(*) = 0 {OTHERS} and application_name = 'writer'")
        await shop.until("count(*) = 0 from ck_post")

        taken = await shop.taken()
        orders = await shop.rows("select id, till, writer from orders order by id")
        arrived = [(order, key) for key in KEYS for order, *_ in taken[key]]
        assert sorted(arrived) == [order[:2] for order in orders]
        writers = {order: writer for order, _, writer in orders}
        for key in KEYS:
            for name in "ab":
                its = [order for order, *_ in taken[key] if writers[order] == name]
                assert its == sorted(its)
        entries = sorted(entry for key in KEYS for entry in taken[key])
        bookings = await shop.rows("select id, token from bookings order by id")
        assert bookings == [tuple(entry[:2]) for entry in entries]
        print(  # noqa: T201
            f"{count} faults; {len(orders)} of {await shop.begun()} transactions "
            f"committed; {sum(entry[2] for entry in entries)} repeats"
        )


async def test_a_host_that_polls_for_posts_has_one_connection(postgres, tmp_path):
    ours = f"{OTHERS} and application_name = 'clusterkit'"
    with Shop(postgres, tmp_path, meet=False) as shop:
        await shop.start_host("a")
        await shop.until("to_regclass('ck_post') is not null")
        with shop.db.transaction():
            blocking.using(shop.db).entity(Till, "one").post(Till.taken)
        await shop.until("count(*) = 0 from ck_post")
        requests = set()
        while len(requests) < 10:  # a connection of their own would never close
            await shop.until(f"count(*) = 1 {ours}")
            requests.update(await shop.rows(f"select max(query_start) {ours}"))
            await trio.sleep(0.02)
