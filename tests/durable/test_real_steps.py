"""Sagas on real processes and PostgreSQL, through a kill, a freeze and a rolling deploy."""

import signal
from collections import defaultdict
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from trio.to_thread import run_sync

from tests.waiting import until

from .hosts import Hosts, until_hosted_by
from .orders import JOURNAL

pytestmark = pytest.mark.timeout(600)

CLASSES = {
    "one": "tests.durable.orders:OnTrio",
    "two": "tests.durable.orders:OnAsyncio",
}
STILL = ("inside", "between", "parked")
PROBES = [str(number) for number in range(40)]
ROWS = """select key from ck_task union all select key from ck_reminder
union all select key from ck_answer where id like 's%'"""


class Shop:
    """The hosts, the orders that are placed with them, and the audit of their journal."""

    def __init__(self, folder, hosts, client, execute):
        self.folder, self.hosts, self.client = folder, hosts, client
        self.execute, self.keys = execute, []

    def journal(self):
        lines = (self.folder / JOURNAL).read_text().split("\n")[:-1]
        return [line.split(" ", 3) for line in lines]

    async def until_noted(self, event, name, keys):
        def noted():
            return {key for e, key, n, _ in self.journal() if (e, n) == (event, name)}

        await until(lambda: noted() >= set(keys), 120)

    async def until_selected(self, sql, condition):
        with trio.fail_after(120):
            while not condition({key for (key,) in await run_sync(self.execute, sql)}):
                await trio.sleep(0.1)

    async def is_hosted_by(self, *names):
        await until_hosted_by(self.client, "order", PROBES, names)

    async def place(self, wave, places, hosts=CLASSES):
        """Give each host two sagas at each place; return their keys when they are there."""
        keys = defaultdict(list)
        for place in places:
            names = [f"{wave}-{place}-{number}" for number in range(100)]
            for host in hosts:
                owned = [
                    k for k in names if self.client.owner(k, kind="order").id == host
                ]
                keys[place] += owned[:2]
        placed = [key for place in places for key in keys[place]]
        for key in placed:
            await self.client.call(f"order/{key}", "place")
        parked = "select key from ck_task where state = 'parked'"
        await self.until_selected(parked, set(keys["parked"]).issubset)
        await self.until_noted("stays", "inside", keys["inside"])
        await self.until_noted("stays", "between", keys["between"])
        await self.until_noted("stored", "pack1", keys["busy"])
        self.keys += placed
        return placed

    async def release(self, wave, keys):
        """Let the sagas go on, and wait until each has stored its next step."""
        (self.folder / wave).touch()
        for key in keys:
            if "-parked-" in key:
                await self.client.call(f"order/{key}", "approve")
        await self.until_noted("stored", "ship", keys)

    async def replace(self, host, number):
        await self.hosts.end(host, number)
        await self.is_hosted_by(*set(CLASSES) - {host})
        await self.hosts.start(host, CLASSES[host])
        await self.is_hosted_by(*CLASSES)

    async def audit(self):
        await self.until_selected(ROWS, lambda keys: not keys)
        receipts, ids = defaultdict(dict), {}
        for event, key, name, value in self.journal():
            if event == "began":
                assert name not in receipts[key], f"{key} has repeated {name}"
                assert ids.setdefault((key, name), value) == value, (key, name)
            elif event == "stored":
                assert receipts[key].setdefault(name, value) == value, (key, name)
        assert len(set(ids.values())) == len(ids)
        for key in self.keys:
            updates, outcomes = await self.client.call(f"order/{key}", "facts")
            packs = [f"pack{number}" for number in range(len(receipts[key]) - 3)]
            names = ["charge", *packs, "ship", "close"]
            assert updates == [f"{name} {receipts[key][name]}" for name in names], key
            assert outcomes == ["delivered"], key


@asynccontextmanager
async def open_shop(folder, postgres, names):
    postgres.execute(f"create database {(database := postgres.fresh_name())}")
    (folder / JOURNAL).touch()
    with Hosts(folder, postgres.url(database)) as hosts:
        for name in names:
            await hosts.start(name, CLASSES[name])
        async with hosts.client() as client:
            execute = partial(postgres.execute, database=database)
            shop = Shop(folder, hosts, client, execute)
            await shop.is_hosted_by(*names)
            yield shop
            await shop.audit()


async def test_each_saga_ends_and_repeats_no_stored_step(tmp_path, postgres):
    async with open_shop(tmp_path, postgres, CLASSES) as shop:
        # No saga is busy here: a freeze just before a step's function may repeat it.
        keys = await shop.place("freeze", STILL)
        waiting = await shop.place("deploy", ["parked"])
        shop.hosts.send("two", signal.SIGSTOP)
        await shop.is_hosted_by("one")
        await shop.release("freeze", keys)
        shop.hosts.send("two", signal.SIGCONT)
        await shop.is_hosted_by(*CLASSES)

        keys = await shop.place("kill", [*STILL, "busy"])
        await shop.replace("one", signal.SIGKILL)
        await shop.release("kill", keys)

        keys = await shop.place("deploy", ["inside", "between", "busy"])
        for host in CLASSES:
            await shop.replace(host, signal.SIGTERM)
        await shop.release("deploy", waiting + keys)
