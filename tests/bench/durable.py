"""Durable calls on PostgreSQL with fsync, beside the same work on plain entities.

    python -m tests.bench.durable [--seconds 2] [--rounds 3] [--only D1,kill] [--sqlite]

A client in this process calls a host in another. Both ways take turns in each round, and
every round checks that nothing was lost or doubled. By hand, an entity keeps the ids of
its last 100 calls in its value, and saves before it answers.

By hand, a read also saves, to prove that it is current. A transfer is a third entity,
which saves the plan, sets a reminder, and calls both accounts. A durable transfer is a
call that posts the deposit, and counts when that has arrived. The CPU time is that of
client, host and database together.

The ratios depend on the machine, so they have no goal. To see whether a change has slowed
durable calls down, use `durable_pairs.py`.

If DBOS is installed and `CLUSTERKIT_YARDSTICKS` is set, it is measured, too. DBOS also
keeps a record of every call, so its work is not equal.
"""

import argparse
import gc
import os
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from importlib.util import find_spec
from itertools import count
from pathlib import Path
from statistics import median
from subprocess import PIPE, Popen
from time import perf_counter

import trio

from clusterkit import (
    DurableEntity,
    Entity,
    GenServer,
    call,
    create_client,
    create_cluster,
)
from clusterkit.errors import ClusterError
from tests.bench.processes import ROOT, Failed, announced, environment, result_of, stop
from tests.store.postgres import Postgres, find_programs

AT_ONCE = 64
KEPT_IDS = 100
COOKIE = os.environ.setdefault("BENCH_COOKIE", os.urandom(16).hex())
NUMBERS = count()
KEYS = [f"key-{n}" for n in range(AT_ONCE)]


@dataclass
class Balance:
    cents: int = 0


class Account(DurableEntity[Balance], kind="account"):
    @call
    def add(self, cents: int) -> int:
        self.state.cents += cents
        return self.state.cents

    @call
    def read(self) -> int:
        return self.state.cents

    @call
    async def transfer(self, to: str) -> None:
        self.state.cents -= 1
        await self.node.entity(Account, to).post(Account.add, 2)


class ByHand(Entity, kind="by_hand"):
    def __init__(self):
        self.cents, self.seen = 0, {}

    def dump(self):
        return self.cents, self.seen

    def load(self, value):
        self.cents, self.seen = value

    @call
    async def add(self, cents: int, request: str) -> int:
        if request not in self.seen:
            self.seen[request] = self.cents = self.cents + cents
            if len(self.seen) > KEPT_IDS:
                del self.seen[next(iter(self.seen))]
            await self.save()
        return self.seen[request]

    @call
    async def read(self) -> int:
        await self.save()  # fails if another host has the key
        return self.cents


class Saga(Entity, kind="saga"):
    """A transfer by hand. Its reminder completes it after a crash."""

    accounts = None

    def dump(self):
        return self.accounts

    def load(self, value):
        self.accounts = value

    @call
    async def transfer(self, source: str, to: str) -> None:
        self.accounts = source, to
        await self.remind("resume", after=60)
        await self.save()
        await self.handle_reminder("resume")
        await self.cancel_reminder("resume")

    async def handle_reminder(self, _):
        for key, cents in zip(self.accounts or (), (-1, 2), strict=False):
            await self.node.entity(ByHand, key).call(ByHand.add, cents, self.key)


class Gauge(GenServer):
    @call
    def resident(self) -> int:
        gc.collect()
        pages = int(Path("/proc/self/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE")


# Each of these adds 1 to the sum of the accounts, apart from the reads.


def add(client, key, _):
    return client.entity(Account, key).call(Account.add, 1)


def add_with_key(client, key, _):
    ref = client.entity(Account, key)
    return ref.idempotent(f"request-{next(NUMBERS)}").call(Account.add, 1)


def add_by_hand(client, key, _):
    return client.entity(ByHand, key).within(30).call(ByHand.add, 1, str(next(NUMBERS)))


def read(client, key, _):
    return client.entity(Account, key).call(Account.read)


def read_by_hand(client, key, _):
    return client.entity(ByHand, key).within(30).call(ByHand.read)


def transfer(client, key, to):
    return client.entity(Account, key).call(Account.transfer, to)


def transfer_by_hand(client, key, to):
    saga = client.entity(Saga, str(next(NUMBERS))).within(30)
    return saga.call(Saga.transfer, key, to)


WORKLOADS = {  # title, callers, keys, durable, by hand
    "D1": ("one caller", 1, 1, add, add_by_hand),
    "D2": ("64 callers, 64 keys", AT_ONCE, AT_ONCE, add, add_by_hand),
    "D2k": ("the same with `idempotent`", AT_ONCE, AT_ONCE, add_with_key, add_by_hand),
    "D3": ("64 callers, one key", AT_ONCE, 1, add, add_by_hand),
    "reads": ("reads, 64 keys", AT_ONCE, AT_ONCE, read, read_by_hand),
    "transfers": ("transfers, 64 keys", AT_ONCE, AT_ONCE, transfer, transfer_by_hand),
}


def cpu_seconds(pid="self"):
    """Return what a process and its descendants have used, PostgreSQL among them."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        lists = [f.read_text() for f in Path(f"/proc/{pid}/task").glob("*/children")]
    except OSError:  # it has ended, or this is not Linux
        return 0.0
    own = sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
    return own + sum(map(cpu_seconds, " ".join(lists).split()))


async def for_each(keys, work):
    """Return the results of `work` for all keys, with at most 64 at once."""
    left, results = iter(keys), []

    async def worker():
        for key in left:
            results.append(await work(key))

    async with trio.open_nursery() as nursery:
        for _ in range(AT_ONCE):
            nursery.start_soon(worker)
    return results


async def total(client, keys, reader):
    return sum(await for_each(keys, lambda key: reader(client, key, None)))


async def rate(client, work, reader, callers, keys, seconds):
    """Return calls a second, and the milliseconds of CPU for each, until all took effect."""
    before, done = await total(client, keys, reader), 0

    async def caller(n):
        nonlocal done
        while not done or perf_counter() < began + seconds:
            await work(
                client, keys[n % len(keys)], keys[(n + 1 + done % 63) % len(keys)]
            )
            done += 1

    used, began = cpu_seconds(), perf_counter()
    await for_each(range(callers), caller)
    with trio.fail_after(60):
        while await total(client, keys, reader) != before + done * (work is not reader):
            await trio.sleep(0.01)  # posts are on their way
    return done / (perf_counter() - began), (cpu_seconds() - used) / done * 1e3


async def compare(client, name, options):
    title, callers, n, ours, theirs = WORKLOADS[name]
    keys = KEYS[:n]
    rounds = [
        await rate(client, ours, read, callers, keys, options.seconds)
        + await rate(client, theirs, read_by_hand, callers, keys, options.seconds)
        for _ in range(options.rounds)
    ]
    fast, cheap, slow, dear = map(median, zip(*rounds, strict=True))
    ratio = median(a / b for a, _, b, _ in rounds)
    row(
        title,
        f"{fast:,.0f}",
        f"{slow:,.0f}",
        f"{ratio:.1f}",
        f"{cheap:.2f}",
        f"{dear:.2f}",
    )


async def memory(client, seconds):
    gauge, n = client.proxy(Gauge, "gauge", at="only"), round(10_000 * min(seconds, 1))
    before = await gauge.resident()
    await for_each(range(n), lambda key: add(client, f"idle-{key}", None))
    each = (await gauge.resident() - before) / n
    print(
        f"\nAn active durable entity with one caller: {each:,.0f} B resident, of {n:,}"
    )


async def kill(url):
    """Kill one of three hosts under load; count failed calls, and find the longest one."""
    keys = [f"kill-{n}" for n in range(AT_ONCE)]
    failed, answered, longest = Counter(), Counter(), Counter()

    async def caller(work, key):
        while not is_over or answered[work, key] < goal:
            began = perf_counter()
            while True:
                try:
                    await work(client, key, None)
                    break
                except ClusterError:
                    failed[work] += 1
                    await trio.sleep(0.1)
            answered[work, key] += 1
            longest[work] = max(longest[work], perf_counter() - began)
            await trio.sleep(0.05)

    with ExitStack() as stack:
        _, first = stack.enter_context(host("a", url))
        stack.enter_context(host("b", url, first))
        victim, _ = stack.enter_context(host("c", url, first))
        async with create_client("web", nodes=[first], cookie=COOKIE) as client:
            while len({client.owner(key, kind="account").id for key in keys}) < 3:
                await trio.sleep(0.1)
            is_over, goal = False, 0
            async with trio.open_nursery() as nursery:
                for key in keys:
                    nursery.start_soon(caller, add, key)
                    nursery.start_soon(caller, add_by_hand, key)
                await trio.sleep(3)
                longest.clear()
                victim.kill()
                is_over, goal = True, max(answered.values()) + 3
            wrong = await total(client, keys, read) - sum(
                answered[add, k] for k in keys
            )
    assert 0 <= wrong <= failed[add], f"{wrong} calls were lost or doubled"
    print(
        "\n| `kill -9` of one of three hosts | failed calls | longest pause |\n|---|--:|--:|"
    )
    for title, work in ("durable", add), ("by hand", add_by_hand):
        row(title, failed[work], f"{longest[work]:.1f} s")


def dbos(url):
    folder = os.environ.get("CLUSTERKIT_YARDSTICKS")
    if not folder or not find_spec("dbos"):
        print("\nDBOS was not measured: install it, and set CLUSTERKIT_YARDSTICKS.")
        return
    found = result_of([sys.executable, f"{folder}/durable/with_dbos.py", url])
    rates = ", ".join(f"{name} {found[name]['per_s']}/s" for name in ("D1", "D2", "D3"))
    print(f"\nDBOS {found['version']}: {rates}.")
    print("It also keeps a record of every call, so the work is not equal.")


def row(*cells):
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


async def serve(name, url, *seeds):
    options = {"entities": [Account, ByHand, Saga], "actors": {"gauge": Gauge}}
    async with create_cluster(
        name, port=0, cookie=COOKIE, seeds=seeds, store=url, **options
    ) as node:
        print("READY", node.address, flush=True)
        await trio.to_thread.run_sync(sys.stdin.read)
        os._exit(0)  # nobody needs the values


@contextmanager
def host(*arguments):
    """Yield the process of a host, and its address."""
    command = [sys.executable, "-m", "tests.bench.durable", "--serve", *arguments]
    process = Popen(
        command, stdin=PIPE, stdout=PIPE, text=True, env=environment(), cwd=ROOT
    )
    try:
        if (address := announced(process)) is None:
            raise Failed("the host has not started")
        yield process, address
    finally:
        stop(process)


async def measure(url, options):
    only = options.only.split(",")
    print(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}\n")
    print("| per second | durable | by hand | times | ms of CPU | by hand |")
    print("|---|--:|--:|--:|--:|--:|")
    with host("only", url) as (_, address):
        async with create_client("web", nodes=[address], cookie=COOKIE) as client:
            for _ in range(
                KEPT_IDS if options.seconds >= 1 else 1
            ):  # as after some use
                await for_each(KEYS, lambda key: add_by_hand(client, key, None))
            for name in WORKLOADS:
                if name in only:
                    await compare(client, name, options)
    if "memory" in only:  # in a new process, which has no freed memory to use again
        with host("only", url) as (_, address):
            async with create_client("web", nodes=[address], cookie=COOKIE) as client:
                await memory(client, options.seconds)
    if "kill" in only:
        await kill(url)
    if "dbos" in only and not options.sqlite:
        dbos(url)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=2.0, help="for each figure")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default=",".join([*WORKLOADS, "memory,kill,dbos"]))
    parser.add_argument("--sqlite", action="store_true", help="instead of PostgreSQL")
    parser.add_argument("--serve", nargs="+", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        trio.run(serve, *options.serve)
    elif options.sqlite:
        with tempfile.TemporaryDirectory() as folder:
            trio.run(measure, f"{folder}/app.db", options)
    elif (programs := find_programs()) is None:
        raise SystemExit("PostgreSQL is not installed: apt-get install postgresql")
    else:
        with Postgres(programs, fsync=True) as server:
            trio.run(measure, server.url(), options)


if __name__ == "__main__":
    main()
