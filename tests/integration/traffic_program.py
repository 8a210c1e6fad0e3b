"""Runs one of two nodes that exchange test traffic, in a separate process.

    python traffic_program.py NAME ADVERTISED-PORT COUNT SEED

The steps, each with a line on standard output or input:

1. It prints its address.
2. It reads the peer's address and starts sending.
3. It reads `enough`, stops, and prints how many messages it has sent (JSON).
4. It reads how many the peer has sent (JSON), and waits until all have arrived.
5. It prints a report (JSON).
"""

from __future__ import annotations

import json
import os
import sys
from functools import partial

import trio

from clusterkit import Config, create_cluster
from tests.integration.traffic import CONFIG, Outages, Receiver, Sender
from tests.waiting import until


async def lines():
    async with trio.lowlevel.FdStream(0) as stream:
        rest = b""
        while data := await stream.receive_some():
            *whole, rest = (rest + data).split(b"\n")
            for line in whole:
                yield line.decode()


async def main(name, port, count, seed):
    actors, outages = {"receiver": partial(Receiver, int(seed))}, Outages()
    async with (
        create_cluster(
            name,
            port=0,
            cookie=os.environ.get("TEST_COOKIE", "test"),
            config=Config(**CONFIG),
            actors=actors,
            advertise=f"127.0.0.1:{port}",
        ) as node,
        trio.open_nursery() as nursery,
    ):
        await nursery.start(outages.watch, node)
        # The bound port; `node.address` has the port of the wire.
        print(f"{name}@127.0.0.1:{node.port}", flush=True)
        commands = lines()
        peer = await anext(commands)
        await node.kernel.connect(peer)
        sent = await send(node, peer.partition("@")[0], int(count), int(seed), commands)
        print(json.dumps(sent), flush=True)
        receiver = node._runtime.local("receiver").server
        expected = json.loads(await anext(commands))
        await until(lambda: receiver.faults or receiver.received == expected, 600)
        print(json.dumps(report(node, receiver, outages)), flush=True)
        nursery.cancel_scope.cancel()


async def send(node, peer, count, seed, commands):
    """Send until the line `enough` comes; return the number of messages."""
    enough = trio.Event()
    sender = Sender(node, peer, count, seed, lambda: not enough.is_set())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sender.run)
        assert await anext(commands) == "enough"
        enough.set()
    return sender.sent


def report(node, receiver, outages):
    return {
        "received": receiver.received,
        "faults": receiver.faults,
        "undelivered": node.statistics().undelivered,
        "refused": node.statistics().refused,
        "spans": outages.spans,
        "reasons": outages.reasons,
    }


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
