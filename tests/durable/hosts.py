"""Hosts as real processes of `cluster-cli run`, and tellers who keep a bank busy."""

import os
import random
import signal
import subprocess
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import trio
from trio.to_thread import run_sync

from clusterkit import create_client
from clusterkit.errors import RingError
from tests.durable.bank import HIDDEN, MIX, SET_ASIDE, UNFINISHED, Bank
from tests.waiting import until

ROOT = Path(__file__).parents[2]
COOKIE = "a cookie for other machines"
TELLERS = 6

APP = """
from collections import defaultdict
from clusterkit.store.logs import cleaner as log_cleaner
from tests.durable import bank

log_cleaner.INTERVAL = 1.0  # a host soon removes the entries that another has hidden
bank.RUNS = defaultdict(lambda: 2)  # no post fails: its retries would take seconds
First = bank.release(1)
Second = bank.release(2, on_asyncio=True)
"""


def environment(package=ROOT):
    """Return ours without the variables of tests, which an earlier release refuses."""
    ours = {n: v for n, v in os.environ.items() if not n.startswith("CLUSTERKIT_TEST_")}
    return ours | {"PYTHONPATH": str(package), "CLUSTERKIT_COOKIE": COOKIE}


class Hosts:
    """The processes of the hosts; each keeps its port and its state file."""

    def __init__(self, folder, store):
        self.addresses = {}
        self._folder, self._store, self._processes = folder, store, {}
        (folder / "app.py").write_text(APP)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self._processes.values():
            process.kill()
            process.communicate()

    async def start(
        self, name, *entities, package=ROOT, module="clusterkit", has_seeds=True
    ):
        """Start a host of these entities, with the clusterkit in the folder `package`."""
        port = self.addresses.get(name, ":0").rpartition(":")[2]
        words = ["run", name, "--host", "127.0.0.1", "--port", port]
        words += ["--store", self._store, "--state", f"{name}.state"]
        words += [word for entity in entities for word in ("--entity", entity)]
        seeds = self.addresses.values() if has_seeds else ()
        words += [word for at in seeds for word in ("--meet", at)]
        log = self._folder / f"{name}.log"
        with log.open("a") as file:
            process = self._processes[name] = subprocess.Popen(  # noqa: ASYNC220
                [sys.executable, "-m", module, *words],
                cwd=self._folder,
                env=environment(package),
                stdout=subprocess.PIPE,
                stderr=file,
            )
        with trio.fail_after(120):
            await trio.lowlevel.wait_readable(process.stdout)
        ready = process.stdout.readline()
        assert f" {name}@".encode() in ready, log.read_text()
        self.addresses[name] = ready.decode().split()[1]

    async def start_all(self, names, entity):
        await self.start(names[0], entity)
        async with trio.open_nursery() as nursery:
            for name in names[1:]:
                nursery.start_soon(self.start, name, entity)

    def send(self, name, number):
        self._processes[name].send_signal(number)

    async def end(self, name, number=signal.SIGTERM):
        process = self._processes[name]
        process.send_signal(number)
        await run_sync(process.communicate, None, 60)
        assert process.returncode == (-number if number == signal.SIGKILL else 0)

    async def wait(self, name):
        """Wait until a host has ended by itself; return its exit status."""
        process = self._processes[name]
        while process.poll() is None:
            await trio.sleep(0.02)
        await run_sync(process.communicate, None, 60)
        return process.returncode

    def client(self):
        return create_client("tellers", nodes=[*self.addresses.values()], cookie=COOKIE)


async def until_hosted_by(client, kind, keys, names):
    """Wait until a client takes exactly these hosts for the owners of the keys."""
    with trio.fail_after(120):
        while True:
            with suppress(RingError):  # it knows no host yet
                if {client.owner(key, kind=kind).id for key in keys} == set(names):
                    return
            await trio.sleep(0.05)


class Tellers:
    """Steady requests to a bank, and what has become of them."""

    def __init__(self, client, mix):
        self.client = client
        self.bank = Bank(accounts=30, mix=mix, is_patient=True)
        self.is_closing = False
        self._requests = []
        self._counts = [0] * TELLERS

    async def work(self, number):
        rng = random.Random(number)
        while not self.is_closing:
            request = await self.bank.operate(self.client, f"teller{number}", rng)
            self._requests.append(request)
            self._counts[number] += 1
            await trio.sleep(0.04)

    async def go_on(self):
        """Wait until each teller has ended some more requests."""
        goals = [count + 12 for count in self._counts]
        await until(lambda: all(map(int.__ge__, self._counts, goals)), 120)

    async def are_served_by(self, *names):
        await until_hosted_by(self.client, "account", self.bank.accounts, names)
        await self.go_on()

    async def failures(self, phase):
        """Print the figures since the last phase; return the errors that no handler raised."""
        await self.go_on()
        requests, self._requests = self._requests, []
        errors = [r.error for r in requests if r.error and "RemoteFault" not in r.error]
        pause = max(request.ended - request.began for request in requests)
        figures = f"{len(errors)} of {len(requests)} requests failed"
        print(f"{phase}: {figures}; the longest took {pause:.1f} s")  # noqa: T201
        return errors


@asynccontextmanager
async def busy_bank(client, query, mix=MIX):
    """Let tellers work during the block, then audit the books; `query` runs SQL."""
    tellers = Tellers(client, mix)
    async with trio.open_nursery() as nursery:
        for number in range(TELLERS):
            nursery.start_soon(tellers.work, number)
        yield tellers
        tellers.is_closing = True
    with trio.fail_after(120):
        for sql in UNFINISHED, HIDDEN:
            while await run_sync(query, sql) != [(0,)]:
                await trio.sleep(0.1)
    audit = await tellers.bank.audit(client, await run_sync(query, SET_ASIDE))
    assert not audit.violations, audit.report()
