"""One saga with a child for each item, on two hosts with PostgreSQL, through a kill and a deploy.

    python -m tests.bench.fan_out [--items 10000 100000]

After a quarter of the items, the parent's host gets `kill -9`, and starts again. After half of
them, both hosts restart in turn. A *hold* is the CPU time that a host's loop spends between two
ticks of a timer that is due every 5 ms. It counts from the host's first item on.

The exit status is 1 unless each item has ended exactly once, no hold has reached 0.1 s, and the
last size has at most 1.2 times the rows and the memory of the first.
"""

import argparse
import asyncio  # noqa: TID251
import signal
import sys
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic, thread_time
from typing import NamedTuple

import trio
from trio.to_thread import run_sync

from clusterkit import TaskRun, aio, call, saga
from tests.bench.backlog import peak_memory
from tests.durable.hosts import Hosts, until_hosted_by
from tests.store.postgres import Postgres, find_programs

HOSTS = "a", "b"
HOLDS = "holds.txt"
TICK = 0.005
PATIENCE = 120  # seconds without a finished item
MOST_HOLD = 0.1
MOST_GROWTH = 1.2
ROWS = "select count(*) from ck_answer where kind = 'import' and id like 's%'"
ENDED_ONCE = """select count(*) from ck_state where kind = 'document'
    and convert_from(value, 'utf8')::json ->> 'state' = '1'"""


@cache
def watch_loop():
    """Note each hold that is longer than all earlier ones of this process."""

    def tick(last, longest):
        if (hold := thread_time() - last) > longest:
            with Path(HOLDS).open("a") as file:
                file.write(f"{hold}\n")
        loop.call_later(TICK, tick, thread_time(), max(hold, longest))

    loop = asyncio.get_running_loop()
    tick(thread_time(), 0)


class Document(aio.DurableEntity[int], kind="document"):
    @saga(public=True, undo=False)
    async def parse(self, run: TaskRun, number: int) -> int:
        watch_loop()
        await run.update("count", self.count)
        return number

    def count(self) -> None:
        self.state += 1


class Import(aio.DurableEntity[list[int]], kind="import"):
    """Its state has the sums of the powers 0 to 2 of its children's results."""

    @saga(public=True)
    async def work(self, run: TaskRun, items: int) -> None:
        async def parse(number: int) -> None:
            document = self.node.entity(Document, number)
            result = await run.child("parse", document, Document.parse, number)
            await run.update("record", self.record, result)

        watch_loop()
        await run.each("documents", range(items), parse)

    def record(self, result: int) -> None:
        self.state = [total + result**n for n, total in enumerate(self.sums())]

    @call(read_only=True)
    def sums(self) -> list[int]:
        return self.state or [0, 0, 0]


class Figures(NamedTuple):
    is_once: bool
    rate: float
    rows: int
    memory: int
    hold: float


async def play(server, folder, items):
    async def start(name):
        await hosts.start(name, f"{__spec__.name}:Import", f"{__spec__.name}:Document")

    async def restart(name, number=signal.SIGTERM):
        memory.append(peak_memory(hosts._processes[name]))
        await hosts.end(name, number)
        await start(name)
        await until_hosted_by(client, "document", range(100), HOSTS)

    async def ask(sql):
        return (await run_sync(server.execute, sql, database))[0][0]

    async def reach(count):
        done = 0
        with trio.fail_after(PATIENCE) as scope:
            while done < count:
                rows.append(await ask(ROWS))
                await trio.sleep(0.25)
                if done < (done := (await parent.call(Import.sums))[0]):
                    scope.relative_deadline = PATIENCE

    database, rows, memory = server.fresh_name(), [0], []
    await run_sync(server.execute, f"create database {database}")
    with Hosts(folder, server.url(database)) as hosts:
        for name in HOSTS:
            await start(name)
        async with hosts.client() as client:
            await until_hosted_by(client, "document", range(100), HOSTS)
            parent, began = client.entity(Import, "all").within(300), monotonic()
            await parent.post(Import.work, items)
            await reach(items // 4)
            await restart(client.owner("all", kind="import").id, signal.SIGKILL)
            await reach(items // 2)
            for name in HOSTS:
                await restart(name)
            await reach(items)
            await parent.result(Import.work)
            rate, sums = items / (monotonic() - began), await parent.call(Import.sums)
        memory += map(peak_memory, hosts._processes.values())
    expected = [sum(number**n for number in range(items)) for n in range(3)]
    is_once = sums == expected and await ask(ENDED_ONCE) == items
    hold = max(map(float, (folder / HOLDS).read_text().split()))
    return Figures(is_once, rate, max(rows), max(memory), hold)


def measure(server, items):
    with TemporaryDirectory() as folder:
        return trio.run(play, server, Path(folder), items)


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--items", type=int, nargs="+", default=[10_000, 100_000])
    sizes, measured = parser.parse_args().items, []
    print("| items | each once | a second | most rows | peak MiB | longest hold, ms |")
    print("|--:|---|--:|--:|--:|--:|")
    with Postgres(find_programs(), fsync=True) as server:
        for items in sizes:
            measured.append(one := measure(server, items))
            print(
                f"| {items:,} | {'yes' if one.is_once else 'no'} | {one.rate:.0f} "
                f"| {one.rows} | {one.memory} | {one.hold * 1000:.0f} |",
                flush=True,
            )
    first, last = measured[0], measured[-1]
    growth = max(last.rows / first.rows, last.memory / first.memory)
    is_sound = all(one.is_once and one.hold < MOST_HOLD for one in measured)
    sys.exit(not is_sound or growth > MOST_GROWTH)


if __name__ == "__main__":
    main()
