"""Whether the costs of a log stay the same as it grows, on both engines.

    python -m tests.bench.logs [--entries 1000000] [--rounds 200] [--engines sqlite,postgresql]
        [--actions export import]

Most figures are ratios of two cases that take turns in one run. The node runs in this
process, and PostgreSQL with fsync. CPU time includes the server's processes for the node.
The entries are written by SQL. Export and import each have a new host in a process of its own.
"""

import argparse
import os
import sqlite3
import sys
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median, quantiles
from tempfile import TemporaryDirectory
from time import perf_counter, process_time

import trio

from clusterkit import DurableEntity, Log, call, create_cluster
from clusterkit.store.logs.cleaner import DELAY
from tests.bench import bulk
from tests.bench.processes import serving
from tests.store.nodes import node_with
from tests.store.postgres import Postgres, find_programs

STEP = 100_000
PAGE = 50
PAUSE = 0.002
"""Seconds between the calls of other keys, so that their load is steady."""

FILL = """
with recursive numbers (n) as (select :first union all
  select n + 1 from numbers where n < :last)
insert into ck_log_entry (kind, key, name, generation, number, at, data)
select kind, key, name, generation, n, at, data from (
  select * from ck_log_entry where kind = :kind and key = :key limit 1
) as model cross join numbers"""

GROW = "update ck_log set last = :last where kind = :kind and key = :key"

POSTPONE = f"update ck_log_removal set id = -abs(id), due = {2**62}"


@dataclass
class Talk:
    calls: int = 0
    lines: list[str] = field(default_factory=list)


class Chat(DurableEntity[Talk]):
    history = Log(str)

    @call
    def say(self, line: str) -> int:
        return self.history.append(line)

    @call
    def add(self) -> None:
        self.state.calls += 1

    @call
    def grow(self, kilobytes: int) -> None:
        self.state.lines = ["x" * 97] * 10 * kilobytes

    @call(read_only=True)
    def length(self) -> int:
        return self.history.last_number

    @call
    def end(self) -> None:
        self.exit()

    @call
    def forget(self) -> None:
        self.delete()


KINDS = {"medium": Chat, "long": Chat, "other": Chat}


def kilobyte():
    return os.urandom(500).hex()


class SqliteMeters:
    """Reads the CPU time and the size of the WAL."""

    cpu = staticmethod(process_time)

    def __init__(self, folder):
        self.new_url = (f"{folder}/{n}.db" for n in count()).__next__

    def start_wal(self, url):
        with closing(sqlite3.connect(url, timeout=30)) as connection:
            connection.execute("pragma wal_checkpoint(truncate)")
        return Path(f"{url}-wal").stat().st_size

    def wal(self, url):
        return Path(f"{url}-wal").stat().st_size

    def follow_node(self):
        pass


class PostgresMeters:
    """The same for a server."""

    def __init__(self, server):
        self.server, self.new_url, self.backends = server, server.fresh_url, {}

    def follow_node(self):
        self.backends = dict.fromkeys(self.server.backends(), 0)

    def cpu(self):
        for pid in self.backends:
            with suppress(OSError):  # the node has closed an idle connection
                times = Path(f"/proc/{pid}/schedstat").read_text()
                self.backends[pid] = int(times.split()[0]) / 1e9
        return process_time() + sum(self.backends.values())

    def wal(self, _):
        [(place,)] = self.server.execute("select pg_current_wal_insert_lsn() - '0/0'")
        return int(place)

    start_wal = wal


async def fill(url, lengths):
    """Give the key `k` of each kind its number of entries of 100 bytes."""
    async with node_with(url, entities=KINDS, timeout=600) as node:
        database = node.store.database()
        for kind, length in lengths.items():
            await node.ref(Chat, kind, key="k").call(Chat.say, "x" * 100)
            for first in range(2, length + 1, STEP):
                last = min(length, first + STEP - 1)
                await database.transact(partial(add_entries, kind, first, last))


def add_entries(kind, first, last, transaction):
    transaction.execute(FILL, kind=kind, key="k", first=first, last=last)
    transaction.execute(GROW, kind=kind, key="k", last=last)


async def medians(clock, rounds, *works, before=None):
    """Return the median cost of each work. `before` runs unmeasured, with its index."""
    costs = [[] for _ in works]
    for _ in range(rounds):
        for index, work in enumerate(works):
            if before is not None:
                await before(index)
            began = clock()
            await work()
            costs[index].append(clock() - began)
    return [median(found) for found in costs]


async def append_and_start(node, meters, rounds):
    refs = [node.ref(Chat, "other", key="empty"), node.ref(Chat, "medium", key="k")]
    await refs[0].call(Chat.add)
    meters.follow_node()
    starts = [partial(ref.call, Chat.length) for ref in refs]

    async def end(index):
        await refs[index].call(Chat.end)
        await trio.sleep(PAUSE)

    none, many = await medians(meters.cpu, rounds, *starts, before=end)
    appends = [lambda ref=ref: ref.call(Chat.say, kilobyte()) for ref in refs]
    few, more = await medians(meters.cpu, rounds, *appends)
    return {
        "CPU of an append, with a tenth of the entries against none": times(more, few),
        "CPU of a start, likewise": times(many, none),
    }


async def wal(node, meters, url):
    """Take few appends, so that no checkpoint lets SQLite begin its WAL again."""
    ref, appends = node.ref(Chat, "medium", key="k"), 50
    works = {
        "WAL of an append of 1 kB": lambda: ref.call(Chat.say, kilobyte()),
        "WAL of a change of a small state": partial(ref.call, Chat.add),
    }
    sizes = {}
    for name, work in works.items():
        began = meters.start_wal(url)
        for _ in range(appends):
            await work()
        sizes[name] = f"{(meters.wal(url) - began) / appends / 1000:.1f} kB"
    return sizes


async def pages(node, entries, rounds):
    async def read(**bounds):
        page = await node.ref(Chat, "long", key="k").read(
            Chat.history, limit=PAGE, **bounds
        )
        assert len(page) == PAGE

    places = partial(read, after=0), partial(read, before=entries // 2), read
    costs = await medians(perf_counter, rounds, *places)
    name = f"a page of {PAGE}, slowest against fastest of start, middle and end"
    return {name: times(max(costs), min(costs))}


async def read_only(node, rounds):
    refs = {size: node.ref(Chat, "other", key=f"{size} kB") for size in (1, 1000)}
    for size, ref in refs.items():
        await ref.call(Chat.grow, size)
    reads = [partial(ref.call, Chat.length) for ref in refs.values()]
    small, large = await medians(perf_counter, rounds, *reads)
    return {"a read-only call, with a state of 1 MB against 1 kB": times(large, small)}


async def deletion(node, rounds):
    """Compare the calls during the first part of the removal with those around it."""

    async def call_others(number):
        costs = []
        for n in range(number):
            began = perf_counter()
            await node.ref(Chat, "other", key=f"k{n % 20}").call(Chat.add)
            costs.append(perf_counter() - began)
            await trio.sleep(PAUSE)
        return costs

    await call_others(20)
    calm = await call_others(10 * rounds)
    await node.ref(Chat, "long", key="k").call(Chat.forget)
    await trio.sleep(DELAY)
    began = perf_counter()
    during = await call_others(10 * rounds)
    left = await node.store.database().read("select first from ck_log_removal")
    rate = f"{(left[0][0] - 1) / (perf_counter() - began):,.0f}" if left else "all"
    await node.store.database().transact(lambda t: t.execute(POSTPONE))
    calm += await call_others(10 * rounds)
    busy, usual = (quantiles(costs, n=100)[-1] for costs in (during, calm))
    return {
        "p99 of other keys' calls, in a deletion against without": times(busy, usual),
        "entries removed a second meanwhile": rate,
    }


def times(cost, base):
    return f"{cost / base:.2f} of {base * 1000:.2f} ms"


async def in_process(url, meters, entries, rounds):
    async with node_with(url, entities=KINDS, timeout=600) as node:
        return {
            **await append_and_start(node, meters, rounds),
            **await wal(node, meters, url),
            **await pages(node, entries, rounds),
            **await read_only(node, rounds),
            **await deletion(node, rounds),
        }


async def host(url):
    cookie = os.environ["CLUSTERKIT_COOKIE"]
    async with create_cluster(
        "host", port=0, cookie=cookie, entities=KINDS, store=url
    ) as node:
        print("READY", node.port, os.getpid(), flush=True)
        await trio.to_thread.run_sync(sys.stdin.read)


def memory(action, url, folder):
    """Compare the peaks for all entries with those for a tenth."""
    peaks = []
    for kind in "medium", "long":
        with serving([sys.executable, "-m", __spec__.name, "--host", url]) as served:
            peaks.append(bulk.measure(served, action, kind, f"{folder}/{kind}.jsonl"))
    (_, _, *tenth), (_, seconds, *whole) = peaks
    return {
        f"memory of the {who} in an {action}, against a tenth": f"{peak / base:.2f} of {base:.0f} MB"
        for who, peak, base in zip(("tool", "host"), whole, tenth, strict=True)
    } | {f"that {action}": f"{seconds:.0f} s"}


def measure(engine, entries, rounds, actions):
    with ExitStack() as stack:
        folder = stack.enter_context(TemporaryDirectory())
        if engine == "sqlite":
            meters = SqliteMeters(folder)
        else:
            server = stack.enter_context(Postgres(find_programs(), fsync=True))
            meters = PostgresMeters(server)
        url, peaks = meters.new_url(), {}
        trio.run(fill, url, {"medium": entries // 10, "long": entries})
        for action in actions:
            peaks |= memory(
                action, url if action == "export" else meters.new_url(), folder
            )
        return trio.run(in_process, url, meters, entries, rounds) | peaks


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--entries", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=200)
    parser.add_argument("--engines", default="sqlite,postgresql")
    parser.add_argument("--actions", nargs="*", default=["export", "import"])
    parser.add_argument("--host", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.host:
        trio.run(host, options.host)
        return
    engines = options.engines.split(",")
    columns = [
        measure(engine, options.entries, options.rounds, options.actions)
        for engine in engines
    ]
    print(f"| {options.entries:,} entries | {' | '.join(engines)} |")
    print("|---|" + "--:|" * len(engines))
    for name in columns[0]:
        print(f"| {name} | {' | '.join(column[name] for column in columns)} |")


if __name__ == "__main__":
    main()
