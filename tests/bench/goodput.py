"""Goodput against load: a FastAPI route on PostgreSQL, with clusterkit and with asyncpg by hand.

    python -m tests.bench.goodput [--loads 0.7 2 5 10] [--rounds 3] [--seconds 24]

A request takes 0.1 s, so a server manages ten a second. Either it holds the loop, for many
keys, or it holds one key while it waits. Requests arrive at random times, whether or not earlier
ones are answered, over connections that stay open as a proxy's do. The route gives each 5 s, and
its client 6 s. Goodput is the answers in the last half of a run, as a share of the capacity.

All four servers run at the same time, since they mostly sleep. The programs are in `routes/`.
"""

import argparse
import asyncio  # noqa: TID251
import gc
import os
import random
import re
import resource
from contextlib import ExitStack, suppress
from time import monotonic

from tests.bench.route import Way
from tests.bench.table import times, with_range
from tests.store.postgres import Postgres, find_programs

CAPACITY = 10
PATIENCE = 6
WORK = {"compute": ("computes, many keys", 1_000_000), "wait": ("waits, one key", 1)}
WAYS = {"slow_clusterkit": "clusterkit", "slow_asyncpg": "asyncpg by hand"}


async def request(connection, path):
    reader, writer = connection
    writer.write(
        f"POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n".encode()
    )
    head = await reader.readuntil(b"\r\n\r\n")
    await reader.readexactly(int(re.search(rb"content-length: (\d+)", head)[1]))
    return head[9:12] == b"200"


async def offer(port, work, load, seconds, seed):
    """Return the goodput of one server."""
    rng, answers = random.Random(seed), []
    idle = [await asyncio.open_connection("127.0.0.1", port)]
    await request(idle[0], f"/{work}/first")
    for _ in range(int(load * CAPACITY * (PATIENCE + 3))):
        idle.append(await asyncio.open_connection("127.0.0.1", port))

    async def one(key):
        connection = None
        with suppress(OSError, EOFError):  # also its timeout
            async with asyncio.timeout(PATIENCE):
                connection = (
                    idle.pop()
                    if idle
                    else await asyncio.open_connection("127.0.0.1", port)
                )
                if await request(connection, f"/{work}/{key}"):
                    answers.append(monotonic() - began)
                idle.append(connection)
                return
        if connection is not None:
            connection[1].close()

    began, due = monotonic(), 0.0
    async with asyncio.TaskGroup() as requests:
        while (due := due + rng.expovariate(load * CAPACITY)) < seconds:
            await asyncio.sleep(began + due - monotonic())
            requests.create_task(one(rng.randrange(WORK[work][1])))
    for _, writer in idle:
        writer.close()
    return sum(seconds / 2 <= at < seconds for at in answers) / (seconds / 2) / CAPACITY


def run(load, seconds, seed):
    """Return the goodput by work and way, each on a new server."""
    with ExitStack() as stack:
        ports = {}
        for work in WORK:
            postgres = stack.enter_context(Postgres(find_programs(), fsync=True))
            for way in WAYS:
                ports[work, way] = Way(stack, way, postgres, gc.get_threshold()[0]).port

        async def offer_all():
            runs = (offer(p, w, load, seconds, seed) for (w, _), p in ports.items())
            return await asyncio.gather(*runs)

        return dict(zip(ports, asyncio.run(offer_all()), strict=True))


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--loads", type=float, nargs="+", default=[0.7, 2, 5, 10])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=24, help="of each run")
    options = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    os.environ["UVICORN_TIMEOUT_KEEP_ALIVE"] = "300"
    found = [
        [run(load, options.seconds, seed) for seed in range(options.rounds)]
        for load in options.loads
    ]
    print("| a request | with |", *(f"{load:g} x |" for load in options.loads))
    print("|---|---|" + "--:|" * len(found))
    for work, way in found[0][0]:
        shares = [[one[work, way] for one in rounds] for rounds in found]
        cells = (f"{with_range(runs, times)} |" for runs in shares)
        print(f"| {WORK[work][0]} | {WAYS[way]} |", *cells)


if __name__ == "__main__":
    main()
