"""What an index costs, and how long a page takes among many keys, on both engines.

    python -m tests.bench.find [--keys 1000000] [--seconds 0.2] [--engines sqlite,postgresql]

The node runs in this process, and PostgreSQL with fsync. The rows are written by SQL.
Pages are the median of 21, at the host. Saves take turns between the stores in each round.
"""

import argparse
import tempfile
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from itertools import count
from statistics import median
from time import perf_counter

import trio

from clusterkit import DurableEntity, call
from clusterkit.actors.durable import indexes_of
from clusterkit.store.search.index_build import build
from clusterkit.store.search.indexes import StoredIndex
from clusterkit.store.search.pages import read_index, read_keys
from tests.store.nodes import node_with
from tests.store.postgres import Postgres, find_programs

AT_ONCE = 32
STEP = 50_000
INDEXES = {0: [], 1: [("status", "placed")], 3: [("status", "placed"), "user", "cents"]}


@dataclass
class State:
    user: str = "ann"
    cents: int = 0
    status: str = "open"
    placed: datetime = datetime(2026, 7, 1, tzinfo=UTC)
    note: str = "x" * 900


class Order(DurableEntity[State], kind="order"):
    @call
    def add(self) -> None:
        self.state.cents += 1


def with_indexes(n):
    return type("Order", (Order,), {}, index=INDEXES[n])


FILL = """
with recursive numbers (n) as (select :first union all
  select n + 1 from numbers where n < :last)
insert into ck_state select 'order', 'o' || (n * 7919 % 10000019), 1, 0, cast(
  :head || '"user":"u' || (n % 1000) || '","cents":' || n || ',"status":"'
  || case when n % 10 = 0 then 'open' else 'paid' end
  || '","placed":"2026-07-01T10:00:00.' || substr('' || (1000000 + n % 1000000), 2)
  || 'Z","note":""' || :tail as {b}) from numbers"""

SIZE = {
    "sqlite": "select page_count * page_size from pragma_page_count, pragma_page_size",
    "postgresql": "select pg_database_size(current_database())",
}


def fill(first, last, transaction):
    ends = {"head": '{"version":1,"state":{', "tail": "}}"}
    transaction.execute(FILL, first=first, last=last, **ends)


async def milliseconds(database, work):
    times = []
    for _ in range(21):
        began = perf_counter()
        page, _ = await database.request(work, "read")
        times.append(perf_counter() - began)
        assert page.rows
    return f"{median(times) * 1000:.1f} ms"


async def pages(url, engine, keys):
    [index] = indexes_of(with_indexes(1))
    stored, codes = StoredIndex("order", index), [index.fields[0].code("open")]
    async with node_with(url, timeout=600) as node:
        database = node.store.database()
        for first in range(0, keys, STEP):
            await database.transact(partial(fill, first, min(keys, first + STEP) - 1))
        [(before,)], began = await database.read(SIZE[engine]), perf_counter()
        await build(stored, database)
        took, [(size,)] = perf_counter() - began, await database.read(SIZE[engine])
        middle = index.prefix(
            ["open", State.placed.replace(hour=10, microsecond=keys // 2)]
        )
        found = partial(read_index, stored, codes, descending=True, limit=50)
        listed = partial(read_keys, "order", after="o0", limit=50)
        return {
            "build of an index on two fields": f"{took:.1f} s",
            "its size for each key": f"{(size - before) / keys:.0f} bytes",
            "first page of 50 states": await milliseconds(database, found),
            "a page in the middle": await milliseconds(
                database, partial(found, after=middle)
            ),
            "a page of 50 keys": await milliseconds(database, listed),
        }


async def rate(node, kind, seconds):
    done, end = count(), perf_counter() + seconds

    async def add(key):
        while True:
            await node.ref(Order, kind, key=key).call(Order.add)
            next(done)
            if perf_counter() >= end:
                return

    began = perf_counter()
    async with trio.open_nursery() as nursery:
        for n in range(AT_ONCE):
            nursery.start_soon(add, f"k{n}")
    return next(done) / (perf_counter() - began)


async def saves(new_url, seconds, n_rounds):
    async with AsyncExitStack() as stack:
        nodes = {}
        for n in INDEXES:
            cls = with_indexes(n)
            node = node_with(
                new_url(), f"n{n}", entities={"order": cls, "other": Order}
            )
            nodes[n] = await stack.enter_async_context(node)
            for index in indexes_of(cls):
                await build(StoredIndex("order", index), nodes[n].store.database())
        cases = {
            "no index": (0, "order"),
            "with one index": (1, "order"),
            "with three": (3, "order"),
            "of another kind beside those three": (3, "other"),
        }
        rounds = [
            {
                name: await rate(nodes[n], kind, seconds)
                for name, (n, kind) in cases.items()
            }
            for _ in range(n_rounds)
        ]
    return {
        f"commits of 1 kB {name}": f"{median(r[name] / r['no index'] for r in rounds):.2f}"
        for name in list(cases)[1:]
    }


def measure(engine, keys, seconds, rounds=25):
    with ExitStack() as stack:
        if engine == "sqlite":
            folder = stack.enter_context(tempfile.TemporaryDirectory())
            new_url = (f"{folder}/{n}.db" for n in count()).__next__
        else:
            new_url = stack.enter_context(
                Postgres(find_programs(), fsync=True)
            ).fresh_url
        ratios = trio.run(saves, new_url, seconds, rounds)
        return trio.run(pages, new_url(), engine, keys) | ratios


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--seconds", type=float, default=0.2)
    parser.add_argument("--engines", default="sqlite,postgresql")
    options = parser.parse_args()
    engines = options.engines.split(",")
    columns = [measure(engine, options.keys, options.seconds) for engine in engines]
    print(f"| {options.keys:,} keys | {' | '.join(engines)} |")
    print("|---|" + "--:|" * len(engines))
    for name in columns[0]:
        print(f"| {name} | {' | '.join(column[name] for column in columns)} |")


if __name__ == "__main__":
    main()
