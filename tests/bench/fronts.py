"""Measure the CPU time of calls from asyncio and from threads, beside those on trio.

    .venv/bin/python tests/bench/fronts.py [--rounds 5] [--calls 4000] [--only uvloop]

Every round measures each row once, so that whatever disturbs the machine disturbs all
alike. The time is that of all threads of the caller's process. The tables have medians,
and in brackets the median of what each round's time is to that of trio.
uvloop is measured if it is installed; the extra `frameworks` has it.
"""

from __future__ import annotations

import argparse
import asyncio  # noqa: TID251 - it is what is measured
import multiprocessing
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from importlib.util import find_spec
from operator import truediv
from statistics import median
from time import process_time
from typing import TYPE_CHECKING, Any, NamedTuple
from unittest.mock import patch

import trio

from clusterkit import GenServer, aio, blocking, call, create_cluster, shortcuts

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from multiprocessing.connection import Connection

AT_ONCE = 64
WARM_UP = 100
OPTIONS: dict[str, Any] = {
    "port": 0,
    "cookie": os.urandom(16).hex(),
}


class Echo(GenServer):
    @call
    def plain(self, n: int) -> int:
        return n

    @call
    async def echo(self, n: int) -> int:
        return n

    @call
    async def wait(self, n: int) -> int:
        await trio.sleep(0)  # noqa: ASYNC115 - as on asyncio
        return n


class AioEcho(aio.GenServer):
    @call
    def plain(self, n: int) -> int:
        return n

    @call
    async def echo(self, n: int) -> int:
        return n

    @call
    async def wait(self, n: int) -> int:
        await asyncio.sleep(0)
        return n


class Job(NamedTuple):
    """What one row measures: each handler at its node, alone and `AT_ONCE` at once."""

    actor: Any
    targets: list[tuple[str | None, str]]
    calls: int

    def callers(self, node: Any) -> Iterator[Callable[[int], Any]]:
        for at, event in self.targets:
            ref = node.ref(self.actor, "echo", at=at)
            yield partial(ref.call, getattr(self.actor, event))


@contextmanager
def timed(times: list[float], calls: int) -> Iterator[None]:
    """Add the CPU time that each of the block's calls takes to a list."""
    began = process_time()
    yield
    times.append((process_time() - began) / calls)


async def repeat(one: Callable[[int], Any], n: int) -> None:
    for _ in range(n):
        await one(1)


async def on_trio(job: Job) -> list[float]:
    """Return the seconds for one call, two for each target."""
    times: list[float] = []
    alone, each = job.calls // 2, job.calls // AT_ONCE
    async with create_cluster("trio", **OPTIONS, actors={"echo": Echo}) as node:
        for one in job._replace(actor=Echo).callers(node):
            await repeat(one, WARM_UP)
            with timed(times, alone):
                await repeat(one, alone)
            with timed(times, each * AT_ONCE):
                async with trio.open_nursery() as nursery:
                    for _ in range(AT_ONCE):
                        nursery.start_soon(repeat, one, each)
    return times


async def on_asyncio(job: Job, run_in: Any) -> list[float]:
    """Return the same for calls from asyncio."""
    times: list[float] = []
    alone, each = job.calls // 2, job.calls // AT_ONCE
    options = {**OPTIONS, "actors": {"echo": job.actor}}
    async with aio.create_cluster("aio", **options, run_in=run_in) as node:
        for one in job.callers(node):
            await repeat(one, WARM_UP)
            with timed(times, alone):
                await repeat(one, alone)
            with timed(times, each * AT_ONCE):
                await asyncio.gather(*(repeat(one, each) for _ in range(AT_ONCE)))
    return times


def with_asyncio(run_in: str, job: Job) -> list[float]:
    return asyncio.run(on_asyncio(job, run_in))


def with_uvloop(run_in: str, job: Job) -> list[float]:
    import uvloop

    return uvloop.run(on_asyncio(job, run_in))


def with_guest_mode_of_trio(job: Job) -> list[float]:
    off = f"{os.environ.get(shortcuts.VARIABLE, '')},guest"
    with patch.dict(os.environ, {shortcuts.VARIABLE: off}):
        return with_asyncio("loop", job)


def in_threads(job: Job) -> list[float]:
    """Return the same for calls from threads."""
    times: list[float] = []
    alone, each = job.calls // 2, job.calls // AT_ONCE

    def some(one: Callable[[int], Any], n: int) -> None:
        for _ in range(n):
            one(1)

    with (
        blocking.create_cluster("threads", **OPTIONS, actors={"echo": Echo}) as node,
        ThreadPoolExecutor(AT_ONCE) as pool,
    ):
        for one in job.callers(node):
            some(one, WARM_UP)
            with timed(times, alone):
                some(one, alone)
            list(pool.map(some, [one] * AT_ONCE, [1] * AT_ONCE))  # starts the threads
            with timed(times, each * AT_ONCE):
                list(pool.map(some, [one] * AT_ONCE, [each] * AT_ONCE))
    return times


CALLERS: dict[str, Callable[[Job], list[float]]] = {
    "trio": partial(trio.run, on_trio),
    "guest of asyncio": partial(with_asyncio, "loop"),
    "guest of uvloop": partial(with_uvloop, "loop"),
    "guest, trio's own mode": with_guest_mode_of_trio,
    "thread beside asyncio": partial(with_asyncio, "thread"),
    "thread beside uvloop": partial(with_uvloop, "thread"),
    "threads": in_threads,
}
HANDLERS: dict[str, Callable[[Job], list[float]]] = {
    "trio": CALLERS["trio"],
    "asyncio": CALLERS["guest of asyncio"],
    "uvloop": CALLERS["guest of uvloop"],
    "asyncio, trio's own mode": with_guest_mode_of_trio,
}


def serve(pipe: Connection, options: dict[str, Any]) -> None:
    """Run the node of the other process until the pipe closes."""
    with blocking.create_cluster("there", **options, actors={"echo": Echo}) as node:
        pipe.send(node.address)
        pipe.recv()


@contextmanager
def other_process() -> Iterator[str]:
    """Run a node in another process; yield its address."""
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    process = context.Process(target=serve, args=(theirs, OPTIONS))
    process.start()
    try:
        yield ours.recv()
    finally:
        ours.send(None)
        process.join()


def measure(
    rows: dict[str, Callable[[Job], list[float]]], job: Job, rounds: int, only: str
) -> dict[str, list[list[float]]]:
    """Return the times of each round, for trio and the rows whose name holds `only`."""
    names = [name for name in rows if name == "trio" or only in name]
    if find_spec("uvloop") is None:
        names = [name for name in names if "uvloop" not in name]
    samples: dict[str, list[list[float]]] = {name: [] for name in names}
    for _ in range(rounds):
        for name in names:
            samples[name].append(rows[name](job))
    return samples


def table(title: str, columns: list[str], samples: dict[str, list[list[float]]]) -> str:
    """Return the medians as a table."""
    heads = [
        title,
        *(head for name in columns for head in (name, f"{AT_ONCE} at once")),
    ]
    rows = [f"| {' | '.join(heads)} |", "|---" * len(heads) + "|"]
    of_trio = list(zip(*samples["trio"], strict=True))
    for name, rounds in samples.items():
        cells = [
            f"{median(times) * 1e6:,.1f} µs ({median(map(truediv, times, first)):.2f})"
            for times, first in zip(zip(*rounds, strict=True), of_trio, strict=True)
        ]
        rows.append(f"| {name} | {' | '.join(cells)} |")
    return "\n".join(rows) + "\n\n"


def main() -> None:
    """Do what the command line says."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--calls", type=int, default=4_000, help="for each number")
    parser.add_argument("--only", default="", help="a part of the names of rows")
    options = parser.parse_args()
    calls, run = max(options.calls, AT_ONCE), (options.rounds, options.only)
    if find_spec("uvloop") is None:
        sys.stderr.write("uvloop is left out: pip install uvloop to measure it\n")
    with other_process() as there:
        job = Job(Echo, [(None, "echo"), (there, "echo")], calls)
        samples = measure(CALLERS, job, *run)
    sys.stdout.write(table("caller", ["same process", "another process"], samples))
    job = Job(AioEcho, [(None, "plain"), (None, "echo"), (None, "wait")], calls)
    columns = ["plain `def`", "does not wait", "waits"]
    sys.stdout.write(table("handler on", columns, measure(HANDLERS, job, *run)))


if __name__ == "__main__":
    main()
