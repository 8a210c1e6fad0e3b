"""Many connections of server-sent events to one uvicorn worker, over real sockets.

    python -m tests.bench.browsers [--tabs 1000] [--events 300] [--rounds 3]

The worker has a client. This process has the entity, and reads all connections. Each round
checks that each connection has got each event, without a gap. If sse-starlette is
installed, the same feed is measured through it, too.
"""

import argparse
import asyncio  # noqa: TID251
import os
import resource
import socket
import subprocess
import sys
import time
from dataclasses import dataclass
from importlib.util import find_spec
from statistics import median
from typing import Annotated

from fastapi import Depends, FastAPI

from clusterkit import ActorRef, aio, call, feed, register
from clusterkit.aio import web
from clusterkit.aio.web import messages
from tests.bench.measure import resident
from tests.bench.processes import ROOT, TIMEOUT, environment

COOKIE = os.environ.setdefault("BENCH_COOKIE", os.urandom(16).hex())
SINGLES = 20
AT_ONCE = 10
"""Events that one call publishes in a flood."""

# Nothing else in a response has these characters.
SNAPSHOT, EVENT = "^", "~"


@register(name="bench.Token")
@dataclass
class Token:
    text: str


class Talk(aio.Entity, kind="talk"):
    @feed
    def events(self) -> Token:
        return Token(SNAPSHOT)

    @call
    def say(self, count: int) -> None:
        for _ in range(count):
            self.events.publish(Token(f"word {EVENT}"))


def application():
    lifespan = web.lifespan("web", nodes=[os.environ["HUB"]], cookie=COOKIE)
    app = FastAPI(lifespan=lifespan)
    the_talk = Annotated[ActorRef[Talk], Depends(web.entity(Talk))]
    text_of = messages.shared(lambda *given: messages.json_of(*given).decode())

    @app.get("/EventStream/{key}")
    async def ours(talk: the_talk):
        return web.EventStream(talk, Talk.events)

    @app.get("/sse-starlette/{key}")
    async def theirs(talk: the_talk):
        from sse_starlette import EventSourceResponse

        async def events():
            async with talk.subscribe(Talk.events) as updates:
                async for update in updates:
                    yield {"id": update.id, "data": text_of(update, Talk.events)}

        return EventSourceResponse(events(), send_timeout=messages.WRITE_TIMEOUT)

    @app.get("/usage")
    async def usage():
        return f"<{time.process_time()} {resident()}>"

    return app


class Tabs:
    """Counts what all connections get."""

    def __init__(self):
        self.snapshots = self.events = 0
        self._news = asyncio.Event()

    def tab(self):
        tabs = self

        class Tab(asyncio.Protocol):
            def data_received(self, data):
                tabs.snapshots += data.count(SNAPSHOT.encode())
                tabs.events += data.count(EVENT.encode())
                tabs._news.set()

        return Tab()

    async def until(self, snapshots, events):
        while self.snapshots < snapshots or self.events < events:
            assert self.snapshots <= snapshots, "a connection has had a gap"
            self._news.clear()
            await self._news.wait()
        assert (self.snapshots, self.events) == (snapshots, events)


def request(path):
    return f"GET {path} HTTP/1.1\r\nHost: here\r\n\r\n".encode()


async def usage(address):
    """Return the worker's seconds of CPU and its resident bytes."""
    reader, writer = await asyncio.open_connection(*address)
    writer.write(request("/usage"))
    text = await reader.readuntil(b">")
    writer.close()
    return [float(word) for word in text.partition(b"<")[2][:-1].split()]


async def measure(talk, address, worker, way, count, flood):
    loop, tabs, transports = asyncio.get_running_loop(), Tabs(), []

    async def open_tabs(more):
        for _ in range(more):
            transport, _ = await loop.create_connection(tabs.tab, *address)
            transport.write(request(f"/{way}/{talk.name.partition('/')[2]}"))
            transports.append(transport)
        await tabs.until(len(transports), 0)

    await open_tabs(1)  # imports what is needed
    _, empty = await usage(address)
    await open_tabs(count - 1)
    _, full = await usage(address)

    delays = []
    for n in range(1, SINGLES + 1):
        began = time.perf_counter()
        await talk.call(Talk.say, 1)
        await tabs.until(count, n * count)
        delays.append(time.perf_counter() - began)

    (idle, _), began = await usage(address), time.perf_counter()
    for _ in range(flood // AT_ONCE):
        await talk.call(Talk.say, AT_ONCE)
        await asyncio.sleep(0)
    await tabs.until(count, (SINGLES + flood) * count)
    seconds = time.perf_counter() - began
    busy, _ = await usage(address)

    began = time.perf_counter()
    worker.terminate()
    await asyncio.to_thread(worker.wait)
    ending = time.perf_counter() - began
    for transport in transports:
        transport.close()
    return (
        flood / seconds,
        (busy - idle) / flood / count * 1e6,
        median(delays) * 1e3,
        (full - empty) / (count - 1) / 1e3,
        ending,
    )


async def one_round(hub, key, way, options):
    with socket.create_server(("127.0.0.1", 0), backlog=options.tabs) as listener:
        address, number = listener.getsockname(), listener.fileno()
        words = f"-m uvicorn --factory {__spec__.name}:application --fd {number}"
        worker = subprocess.Popen(  # noqa: ASYNC220
            [sys.executable, *words.split(), "--log-level=warning"],
            cwd=ROOT,
            env=environment() | {"HUB": hub.address},
            pass_fds=[number],
        )
    try:
        async with asyncio.timeout(TIMEOUT):
            flood = max(options.events // AT_ONCE, 1) * AT_ONCE
            talk = hub.entity(Talk, key)
            return await measure(talk, address, worker, way, options.tabs, flood)
    finally:
        worker.kill()
        worker.wait()


async def main(options):
    ways = ["EventStream", *["sse-starlette"] * bool(find_spec("sse_starlette"))]
    results = {way: [] for way in ways}
    async with aio.create_cluster("hub", port=0, cookie=COOKIE, entities=[Talk]) as hub:
        for n in range(options.rounds):
            for way in ways:
                results[way].append(await one_round(hub, f"{way}{n}", way, options))
    print(
        f"| {options.tabs:,} connections | events/s to all | µs of the worker for each "
        "delivery | ms for one event to reach all | kB for each | s from SIGTERM to exit |"
    )
    print("|---|--:|--:|--:|--:|--:|")
    for way, rounds in results.items():
        figures = (f"{median(each):,.1f}" for each in zip(*rounds, strict=True))
        print(f"| {way} | {' | '.join(figures)} |")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    for name, default in {"tabs": 1000, "events": 300, "rounds": 3}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    asyncio.run(main(parser.parse_args()))
