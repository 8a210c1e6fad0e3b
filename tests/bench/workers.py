"""Measure the gain of `cluster-cli run --workers` with a handler that needs CPU.

    .venv/bin/python tests/bench/workers.py [--workers 2] [--rounds 7] [--calls 500]

One command runs a single node, another one several workers. A client calls 1,000 entities
of each in turn, and the gain is the median of those pairs. "Plain processes" is the gain of
as many processes that only compute: the machine allows no more. "By CPU" divides the CPU time
of the single node by that of the busiest worker, which also holds on a loaded machine.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from collections import defaultdict
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from multiprocessing import get_context
from pathlib import Path
from statistics import median
from time import perf_counter, process_time

import trio

from clusterkit import Entity, call, create_client

AT_ONCE, KEYS, STEPS = 64, 1000, 40_000
COOKIE = os.urandom(16).hex()


def compute(steps):
    return sum(n * n % 7 for n in range(steps))


class Cruncher(Entity, kind="cruncher"):
    @call
    async def crunch(self, steps):
        return compute(steps), self.node.name, process_time()


@contextmanager
def running(*options, workers=None):
    """Run `cluster-cli run` in this folder; the value is the addresses of its nodes."""
    words = ["run", "host", "--port", "0", *options]
    words += ["--workers", str(workers)] if workers else []
    with (
        tempfile.TemporaryDirectory() as folder,
        tempfile.TemporaryFile("w+") as log,
        subprocess.Popen(
            [sys.executable, "-m", "clusterkit", *words],
            cwd=Path(__file__).parent,
            env=os.environ | {"CLUSTERKIT_COOKIE": COOKIE, "XDG_STATE_HOME": folder},
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
        ) as process,
    ):
        try:
            lines = [process.stdout.readline() for _ in range(workers or 1)]
            if not lines[-1].startswith("ready "):
                log.seek(0)
                sys.exit(log.read())
            yield [line.split()[1] for line in lines]
        finally:
            process.terminate()
            process.wait()


async def rate(client, calls):
    """Return calls a second, and the CPU time of each node that has answered."""
    numbers, clocks = iter(range(calls)), defaultdict(list)

    async def caller():
        for number in numbers:
            entity = client.entity(Cruncher, str(number % KEYS))
            _, host, clock = await entity.call(Cruncher.crunch, STEPS)
            clocks[host].append(clock)

    began = perf_counter()
    async with trio.open_nursery() as nursery:
        for _ in range(AT_ONCE):
            nursery.start_soon(caller)
    seconds = perf_counter() - began
    return calls / seconds, [max(seen) - min(seen) for seen in clocks.values()]


def plain_gain(pool, workers, calls):
    def seconds(processes):
        began = perf_counter()
        list(pool.map(compute, [STEPS * calls // processes] * processes))
        return perf_counter() - began

    return seconds(1) / seconds(workers)


async def measure(single, several, pool, options):
    rounds = []
    async with (
        create_client("one", nodes=single, cookie=COOKIE) as one,
        create_client("many", nodes=several, cookie=COOKIE) as many,
    ):
        for _ in range(1 + options.rounds):  # the first warms up
            alone, (cpu,) = await rate(one, options.calls)
            together, cpus = await rate(many, options.calls)
            plain = await trio.to_thread.run_sync(
                plain_gain, pool, options.workers, options.calls
            )
            rounds.append((alone, together, together / alone, plain, cpu / max(cpus)))
    return len(cpus), *map(median, zip(*rounds[1:], strict=True))


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--workers", type=int, default=len(os.sched_getaffinity(0)))
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--calls", type=int, default=500)
    options = parser.parse_args()
    began = process_time()
    compute(STEPS * 10)
    handler = (process_time() - began) * 100
    with (
        running("--entity", "workers:Cruncher") as single,
        running("--entity", "workers:Cruncher", workers=options.workers) as several,
        ProcessPoolExecutor(options.workers, get_context("spawn")) as pool,
    ):
        hosts, alone, together, gain, plain, by_cpu = trio.run(
            measure, single, several, pool, options
        )
    print(
        "| handler | workers | calls/s, one node | calls/s, workers | gain | plain processes | by CPU |"
    )
    print("|---|---|---|---|---|---|---|")
    print(
        f"| {handler:.1f} ms | {hosts} | {alone:,.0f} | {together:,.0f} | {gain:.2f} "
        f"| {plain:.2f} | {by_cpu:.2f} |"
    )


if __name__ == "__main__":
    main()
