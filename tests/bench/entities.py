"""Measure entities: their calls beside those of named actors, their size, and a move.

    .venv/bin/python tests/bench/entities.py [--rounds 21] [--keys 100000]

The hosts run in processes of their own. Calls to entities and to named actors are measured
in turn, and the ratio is the median of those pairs.
"""

from __future__ import annotations

import argparse
import gc
import multiprocessing
import os
import resource
import sys
import tracemalloc
from contextlib import asynccontextmanager
from itertools import cycle
from statistics import median
from time import perf_counter

import trio

from clusterkit import Entity, GenServer, blocking, call, create_cluster

AT_ONCE = 64
OPTIONS = {"port": 0, "cookie": os.urandom(16).hex()}


class Counter(GenServer):
    value = 0

    @call
    async def add(self, n):
        self.value += n
        return self.value


class Keyed(Counter, Entity):
    def dump(self):
        return self.value

    def load(self, value):
        self.value = value


class Gauge(GenServer):
    @call
    async def active(self):
        return len(self.node._optional.entities.kinds["keyed"].activations)

    @call
    async def resident(self):
        most = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return most if sys.platform == "darwin" else most * 1024


HOST = {
    "entities": {"keyed": Keyed},
    "actors": {f"c{n}": Counter for n in range(AT_ONCE)} | {"gauge": Gauge},
}


def serve(pipe, name, options):
    with blocking.create_cluster(name, **options, **HOST):
        pipe.recv()


@asynccontextmanager
async def host(name, web):
    """Run a host in another process, from when `web` knows it until it has drained."""
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    options = OPTIONS | {"seeds": [web.address]}
    process = context.Process(target=serve, args=(theirs, name, options))
    process.start()
    try:
        while "_hosts" not in web.state.keys(name):
            await trio.sleep(0.002)
        yield web.proxy(Gauge, "gauge", at=name)
    finally:
        ours.send(None)
        await trio.to_thread.run_sync(process.join)


def keyed(node, n):
    return [node.ref(Keyed, "keyed", key=f"user:{i}") for i in range(n)]


async def rate(refs, at_once=AT_ONCE):
    """Call each reference once; return the calls in a second."""
    left = iter(refs)

    async def work():
        for ref in left:
            await ref.call(Counter.add, 1)

    began = perf_counter()
    async with trio.open_nursery() as nursery:
        for _ in range(at_once):
            nursery.start_soon(work)
    return len(refs) / (perf_counter() - began)


async def compare(title, node, at, rounds):
    named = [node.ref(Counter, f"c{n}", at=at) for n in range(AT_ONCE)]
    entities = keyed(node, AT_ONCE)
    await rate(entities + named)
    for at_once, times in ((1, 8), (AT_ONCE, 64)):
        pairs = [
            [await rate(refs * times, at_once) for refs in (entities, named)]
            for _ in range(rounds)
        ]
        ours, theirs = map(median, zip(*pairs, strict=True))
        ratio = median(a / b for a, b in pairs)
        row(
            f"{title}, {at_once} at once",
            f"{ours:,.0f}/s; named {theirs:,.0f}/s ({ratio:.2f})",
        )


async def allocated(node, n):
    refs = keyed(node, n + AT_ONCE)[AT_ONCE:]
    tracemalloc.start()
    await rate(refs)
    gc.collect()
    row("an idle entity, allocated", f"{tracemalloc.get_traced_memory()[0] / n:,.0f} B")
    tracemalloc.stop()


async def many(web, gauge, n):
    before = await gauge.resident()
    seconds = n / await rate(keyed(web, n))
    each = (await gauge.resident() - before) / n
    row(
        f"{n:,} keys on one host",
        f"started in {seconds:.1f} s; {each:,.0f} B each, resident",
    )


async def move(web, n):
    """Let a second host join and drain, while calls check the values."""
    refs, times = keyed(web, n), [0.0]
    await rate(refs)

    async def check(refs):
        for ref in refs:
            began = perf_counter()
            assert await ref.call(Counter.add, 0) == 1
            times.append(perf_counter() - began)

    def report(title, began):
        row(title, f"{perf_counter() - began:.1f} s; longest call {max(times):.2f} s")
        times[:] = [0.0]

    async with trio.open_nursery() as nursery:
        nursery.start_soon(check, cycle(refs[::-1]))
        async with host("second", web) as gauge:
            began = perf_counter()
            owners = [web.owner(f"user:{i}", kind="keyed").id for i in range(n)]
            moved = owners.count("second")
            while await gauge.active() < moved:
                await trio.sleep(0.02)
            report(f"{moved:,} keys move to a new host", began)
            began = perf_counter()
        report("and back when it shuts down", began)
        await check(refs)
        nursery.cancel_scope.cancel()


def row(*cells):
    print(f"| {' | '.join(cells)} |", flush=True)


async def main(options):
    async with create_cluster("web", **OPTIONS) as web:
        async with host("only", web) as gauge:
            await compare("calls to another process", web, "only", options.rounds)
            await many(web, gauge, options.keys)
        async with host("first", web):
            await move(web, options.keys // 5)
    async with create_cluster("alone", **OPTIONS, **HOST) as node:
        await compare("calls within a node", node, None, options.rounds)
        await allocated(node, options.keys // 20)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=21)
    parser.add_argument("--keys", type=int, default=100_000)
    trio.run(main, parser.parse_args())
