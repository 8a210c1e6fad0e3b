"""The random sagas for real hosts, with their journals in files.

As a program it stands for `cluster-cli run`, with the node in a loop of uvloop.
"""

import argparse
import asyncio  # noqa: TID251
import json
import pkgutil
import signal
from pathlib import Path

import uvloop

from clusterkit import aio

from .random_sagas import Line, player_class

TICK = 0.3


class Journal:
    """A folder with a file of lines for each key, or one such file."""

    def __init__(self, path):
        self.path = path

    def __getitem__(self, key):
        return Journal(self.path / key)

    def __iter__(self):
        self.path.touch()
        *lines, _ = self.path.read_text().split("\n")  # the last may be half written
        return (Line(*json.loads(line)) for line in lines)

    def append(self, line):
        with self.path.open("a") as file:
            file.write(f"{json.dumps(line)}\n")


def release(loop, *bugs):
    return player_class(Journal(Path()), loop, seconds=TICK, bugs=bugs)


async def host():
    parser = argparse.ArgumentParser()
    for name in "command", "name", "--host", "--store", "--state", "--entity":
        parser.add_argument(name)
    parser.add_argument("--port", type=int)
    parser.add_argument("--meet", action="append", default=[])
    args, ended = parser.parse_args(), asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, ended.set)
    async with aio.create_cluster(
        args.name,
        host=args.host,
        port=args.port,
        seeds=args.meet,
        store=args.store,
        entities=[pkgutil.resolve_name(args.entity)],
    ) as node:
        print("ready", node.address, flush=True)  # noqa: T201
        await ended.wait()


if __name__ == "__main__":
    uvloop.run(host())
