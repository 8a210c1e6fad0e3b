"""The deployment of the docs: `cluster-cli run` hosts, PostgreSQL and asyncio clients."""

from __future__ import annotations

import asyncio
import os
import signal
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import count
from pathlib import Path
from subprocess import PIPE
from sys import executable

import pytest

from clusterkit import aio
from clusterkit.errors import ClusterError, NodeDown

ROOT = Path(__file__).parents[3]
COOKIE = "a cookie for other machines"
TIMEOUT = 60.0
NAMES = ("one", "two", "three")
KEYS = [f"key{n}" for n in range(40)]
WORKERS = 8

APP = """
from clusterkit import Entity, GenServer, call

class Here(GenServer):
    @call
    async def where(self):
        return self.node.name

class Cart(Entity):
    def __init__(self):
        self.items = []

    def dump(self):
        return self.items or None

    def load(self, value):
        self.items = value

    @call
    async def buy(self, item):
        self.items.append(item)
        await self.save()

    @call
    async def get(self):
        return self.items

    @call
    async def where(self):
        return self.node.name
"""


class Hosts:
    """The processes of the hosts; each keeps its port and state file."""

    def __init__(self, folder, store):
        self.processes, self.addresses = {}, {}
        self._folder, self._store = folder, store
        (folder / "shop.py").write_text(APP)

    async def start(self, name):
        port = self.addresses.get(name, ":0").rpartition(":")[2]
        words = ["run", name, "--host", "127.0.0.1", "--port", port]
        words += ["--store", self._store, "--entity", "cart=shop:Cart"]
        words += ["--actor", "here=shop:Here", "--state", f"{name}.state"]
        for address in self.addresses.values():
            words += ["--meet", address]
        with (self._folder / f"{name}.log").open("a") as log:
            process = self.processes[name] = await asyncio.create_subprocess_exec(
                *(executable, "-m", "clusterkit", *words),
                cwd=self._folder,
                stdout=PIPE,
                stderr=log,
            )
        ready = await asyncio.wait_for(process.stdout.readline(), TIMEOUT)
        self.addresses[name] = ready.decode().split()[1]

    async def end(self, name, number):
        process = self.processes[name]
        if process.returncode is None:
            process.send_signal(number)
        await asyncio.wait_for(process.communicate(), TIMEOUT)
        return process.returncode

    async def kill_all(self):
        for name in self.processes:
            await self.end(name, signal.SIGKILL)


class Load:
    """Steady calls of one client, and what has become of them."""

    def __init__(self, client):
        self.client = client
        self.fates, self.failures, self.calls = {}, [], 0
        self._numbers = count()

    @asynccontextmanager
    async def running(self):
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._work()) for _ in range(WORKERS)]
            yield
            for task in tasks:
                task.cancel()

    async def _work(self):
        for number in self._numbers:
            key = KEYS[number % len(KEYS)]
            self.fates[key, number] = "unknown"
            self.fates[key, number] = await self._call(f"cart/{key}", "buy", number)
            await self._call("here", "where")
            await asyncio.sleep(0.05)

    async def _call(self, *message):
        self.calls += 1
        try:
            await self.client.call(*message)
        except ClusterError as error:
            self.failures.append(error)
            return error.outcome if isinstance(error, NodeDown) else "unknown"
        return "done"

    async def goes_on(self):
        """Wait until each key was called a few times more."""
        goal = len(self.fates) + 2 * len(KEYS)
        async with asyncio.timeout(TIMEOUT):
            while len(self.fates) < goal:
                await asyncio.sleep(0.01)

    def report(self, what):
        """Print the figures since the last report; return the failures."""
        failures, self.failures = self.failures, []
        print(f"{what}: {len(failures)} of {self.calls} calls failed")  # noqa: T201
        print(*map(repr, failures), sep="\n")  # noqa: T201
        self.calls = 0
        return failures


async def owners(client, names, pause=0.05):
    """Wait until a client knows these hosts and no others; return a key of each."""
    last = None
    async with asyncio.timeout(TIMEOUT):
        while True:
            ids = [(await client.owner(key, kind="cart")).id for key in KEYS]
            # The client's view may change within one pass, so two have to agree.
            if ids == last and set(ids) == set(names):
                return dict(zip(ids, KEYS, strict=True))
            last = ids
            await asyncio.sleep(0.05 if set(ids) == set(names) else pause)


async def reach_all(*clients):
    """Check that each client reaches each host at the first try, once it knows them."""
    for client in clients:
        for name, key in (await owners(client, NAMES)).items():
            assert await client.call(f"cart/{key}", "where") == name
            assert await client.call(f"here@{name}", "where") == name


async def disturb(hosts, load, idle):
    busy = load.client

    async def is_missed(name):
        for client in (busy, idle):
            await owners(client, set(NAMES) - {name}, pause=0.25)
        await load.goes_on()

    async def is_back():
        await reach_all(busy, idle)
        await load.goes_on()

    for name in NAMES:
        assert await hosts.end(name, signal.SIGTERM) == 0
        await is_missed(name)
        await hosts.start(name)
        await is_back()
    assert load.report("rolling restart") == []

    name = busy.connected_to
    await hosts.end(name, signal.SIGKILL)
    await is_missed(name)
    await hosts.start(name)
    await is_back()
    load.report("kill -9")

    name = busy.connected_to
    hosts.processes[name].send_signal(signal.SIGSTOP)
    await is_missed(name)
    hosts.processes[name].send_signal(signal.SIGCONT)
    await is_back()
    load.report("SIGSTOP")

    await load.goes_on()
    assert load.report("afterwards") == []


@pytest.mark.timeout(400)  # it starts seven processes, one after the other
def test_no_call_fails_in_a_rolling_restart_and_clients_outlive_crashes(
    tmp_path, postgres_url, monkeypatch
):
    monkeypatch.setenv("CLUSTERKIT_COOKIE", COOKIE)
    monkeypatch.setenv("PYTHONPATH", str(ROOT), prepend=os.pathsep)

    async def main():
        hosts = Hosts(tmp_path, postgres_url)
        async with AsyncExitStack() as stack:
            stack.push_async_callback(hosts.kill_all)
            for name in NAMES:
                await hosts.start(name)
            options = {"nodes": [*hosts.addresses.values()], "cookie": COOKIE}
            busy, idle = [
                await stack.enter_async_context(aio.create_client(name, **options))
                for name in ("busy", "idle")
            ]
            await reach_all(busy, idle)
            load = Load(busy)
            async with load.running():
                await disturb(hosts, load, idle)
            held = Counter()
            for key in KEYS:
                held.update((key, n) for n in await idle.call(f"cart/{key}", "get"))
        allowed = {"done": {1}, "not sent": {0}, "unknown": {0, 1}}
        assert not [i for i, fate in load.fates.items() if held[i] not in allowed[fate]]

    asyncio.run(main())
