"""Runs a client on each front; all ping the node that a line of input names."""

from __future__ import annotations

import asyncio  # noqa: TID251
import queue
import sys
import threading
import time
from functools import partial
from importlib.util import find_spec
from pathlib import Path

import trio

from clusterkit import Tls, aio, blocking, create_client
from clusterkit.errors import LinkError

TLS = Tls(certificate="tool.pem", key="tool.key", ca="ca.pem")
OPTIONS = {"nodes": sys.argv[1:], "tls": TLS if Path("tool.pem").exists() else None}


async def on_trio(pings):
    async with create_client("trio", **OPTIONS) as client:
        token = trio.lowlevel.current_trio_token()
        pings.put(partial(trio.from_thread.run, client.ping, trio_token=token))
        await trio.sleep_forever()


async def on_asyncio(pings, run_in):
    async with aio.create_client(run_in, run_in=run_in, **OPTIONS) as client:
        loop, forever = asyncio.get_running_loop(), asyncio.Event()

        async def ping(node):
            return await client.ping(node)

        pings.put(
            lambda node: asyncio.run_coroutine_threadsafe(ping(node), loop).result()
        )
        await forever.wait()


def reaches(ping, node):
    try:
        return ping(node) == "pong"
    except LinkError:
        return False


def main():
    started = queue.Queue()
    fronts = [partial(trio.run, on_trio, started)]
    fronts += [partial(asyncio.run, on_asyncio(started, r)) for r in ("loop", "thread")]
    if find_spec("uvloop"):
        import uvloop

        fronts.append(partial(uvloop.run, on_asyncio(started, "loop")))
    with blocking.create_client("blocking", **OPTIONS) as client:
        pings = [client.ping]
        for front in fronts:
            threading.Thread(target=front, daemon=True).start()
            pings.append(started.get())
        for line in sys.stdin:
            while not all(reaches(ping, line.strip()) for ping in pings):
                time.sleep(0.05)  # noqa: TID251
            print("pong", flush=True)  # noqa: T201


if __name__ == "__main__":
    main()
