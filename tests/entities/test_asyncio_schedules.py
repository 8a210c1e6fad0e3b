"""Entities on asyncio through faults and a deploy; the same seed gives the same run.

This file is also a program: `python -m tests.entities.test_asyncio_schedules SEED` prints the
hashes of its runs.
"""

from __future__ import annotations

import asyncio  # noqa: TID251
import os
import random
import subprocess
import sys
from collections import defaultdict
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

import anyio
import pytest
import trio

from clusterkit import aio, call, cast, create_client
from clusterkit.errors import ClusterError
from clusterkit.testing import simulate
from tests.promises import STRICT, Promise
from tests.sim.promised import AT_MOST_ONCE, SAVED

WIDTH = 12


class Crowd(aio.GenServer):
    """Uses each part of asyncio that keeps a set, and traces the order."""

    def __init__(self, trace):
        self.trace = trace

    async def waits(self, label, seconds=100):
        self.trace(f"{label} begins in {asyncio.current_task().get_name()}")
        try:
            return await asyncio.sleep(seconds, label)
        finally:
            self.trace(f"{label} ends")

    def many(self, label, seconds=100):
        return [self.waits(f"{label} {n}", seconds) for n in range(WIDTH)]

    @call
    async def groups(self):
        with suppress(TimeoutError):
            async with asyncio.timeout(1), asyncio.TaskGroup() as group:
                for coroutine in self.many("group"):
                    group.create_task(coroutine)

    @call
    async def sets(self):
        tasks = [*map(asyncio.create_task, self.many("task", 1))]
        gathered = [*map(asyncio.gather, self.many("gathered", 1))]
        done, _ = await asyncio.wait(tasks + gathered)
        self.trace(str([future.result() for future in done]))
        for future in asyncio.as_completed(self.many("completed", 1)):
            self.trace(await future)
        for task in {*map(asyncio.create_task, self.many("own set", 1))}:
            self.trace(await task)

    @call
    async def scopes(self):
        async def in_scope(n):
            with anyio.move_on_after(50):
                await self.waits(f"anyio {n}")

        with anyio.move_on_after(1):
            async with anyio.create_task_group() as group:
                for n in range(WIDTH):
                    group.start_soon(in_scope, n, name=f"child {n}")

    @call
    async def turns(self):
        queue, lock = asyncio.Queue(2), asyncio.Lock()

        async def relay(n):
            await asyncio.sleep(random.choice([0.1, 0.2]))
            await queue.put(n)
            async with lock:
                await self.waits(f"turn {await queue.get()}", 0.01)

        await asyncio.gather(*map(relay, range(WIDTH)))

    @cast(concurrent=True)
    async def stay(self, n):
        self.task = asyncio.create_task(self.waits(f"beside {n}"))
        await self.waits(f"handler {n}")


async def crowd(sim):
    node = await sim.start("a", actors={"crowd": partial(Crowd, sim.trace)})
    for end in (sim.restart, sim.stop):
        for event in ("groups", "sets", "scopes", "turns"):
            await node.call("crowd", event)
        for n in range(WIDTH):
            await node.cast("crowd", "stay", n)
        await trio.sleep(1)
        node = await end("a")


class Account(aio.Entity):
    def __init__(self):
        self.entries = []

    def dump(self):
        return self.entries

    def load(self, value):
        self.entries = value

    async def init(self):
        await asyncio.sleep(random.uniform(0, 0.02))

    @call
    async def book(self, entry):
        async with asyncio.timeout(1), asyncio.TaskGroup() as checks:
            for _ in range(2):
                checks.create_task(asyncio.sleep(random.uniform(0, 0.2)))
        self.entries.append(entry)
        await self.save()

    @call
    async def read(self):
        return self.entries


HOSTS = ["a", "b", "c"]
KEYS = ["ann", "bob", "cy", "di"]


async def bank(sim):
    """No entry whose booking was confirmed is lost, and none is booked twice."""
    seeds = [f"{host}@{host}:7022" for host in HOSTS]
    options = {"entities": {"account": Account}, "store": "bank.db", "seeds": seeds}
    for host in HOSTS:
        await sim.start(host, **options)
    await sim.converged()
    confirmed, entries, is_over = defaultdict(list), count(), False

    async def books(account, key):
        while not is_over:
            entry = next(entries)
            with suppress(ClusterError):
                await account.call(Account.book, entry)
                confirmed[key].append(entry)
                sim.trace(f"{key} has {entry}")
            await asyncio.sleep(random.uniform(0, 2))

    async def faults():
        for fault in sim.rng.sample(["crash", "partition", "pause", "deploy"], 4):
            await trio.sleep(sim.rng.uniform(1, 3))
            host, *others = sim.rng.sample(HOSTS, 3)
            if fault == "crash":
                await sim.crash(host, silent=sim.rng.random() < 0.5)
                await trio.sleep(sim.rng.uniform(0, 6))
                await sim.restart(host)
            elif fault == "partition":
                sim.partition({host}, {*others, "web"})
                await trio.sleep(sim.rng.uniform(1, 8))
                sim.heal()
            elif fault == "pause":
                sim.pause(host)
                await trio.sleep(sim.rng.uniform(1, 8))
                sim.resume(host)
            else:
                for old in (host, *others):
                    await sim.stop(old)
                    await sim.restart(old)
                    await sim.converged()

    at_web = {"cookie": "simulated", "platform": sim.platform("web")}
    async with create_client("web", nodes=seeds, **at_web) as client:
        accounts = {key: client.ref(Account, "account", key=key) for key in KEYS}

        async def customers():
            await asyncio.gather(*map(books, accounts.values(), KEYS))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(aio.run, customers)
            await faults()
            await sim.converged()
            await trio.sleep(10)
            is_over = True
        for key, account in accounts.items():
            booked = await account.call(Account.read)
            with SAVED:
                assert set(confirmed[key]) <= set(booked)
            with AT_MOST_ONCE:
                assert len(booked) == len(set(booked))
            if STRICT:
                assert len(confirmed[key]) > 3


def test_confirmed_entries_survive_faults_and_a_deploy(sim_seed):
    simulate(bank, seed=sim_seed)


def with_other_addresses(main, seed):
    """Simulate while the heap has random holes, so that objects get other addresses."""
    rng = random.Random()
    sizes = [rng.randrange(1, 1000) for _ in range(20_000)]
    _kept = rng.sample([bytes(size) for size in sizes], 10_000)
    return simulate(main, seed=seed)


@Promise("simulator-repeats-seed")
@pytest.mark.skipif(not STRICT, reason="the manual excludes the order of sets")
def test_addresses_do_not_change_a_run(sim_seed):
    first, second = (with_other_addresses(crowd, sim_seed) for _ in range(2))
    assert first.lines == second.lines
    assert sum(" begins " in line for line in first.lines) == 2 * 9 * WIDTH


def hashes(seed):
    mains = (
        (crowd, bank) if STRICT else (bank,)
    )  # the crowd depends on the order of sets
    return " ".join(with_other_addresses(main, seed).hash for main in mains)


def test_another_process_has_the_same_run(sim_seed):
    other = subprocess.run(
        [sys.executable, "-m", "tests.entities.test_asyncio_schedules", str(sim_seed)],
        cwd=Path(__file__).parents[2],
        env=os.environ | {"PYTHONHASHSEED": str(sim_seed + 1)},
        check=True,
        capture_output=True,
        text=True,
    )
    with Promise("simulator-repeats-seed"):
        assert other.stdout.strip() == hashes(sim_seed)


if __name__ == "__main__":
    sys.stdout.write(hashes(int(sys.argv[1])))
