"""Actors whose work outlasts their node's last message, until a line is entered."""

import asyncio  # noqa: TID251 - one actor runs on asyncio
import os
import signal
import sys
import threading

import trio

from clusterkit import Config, GenServer, aio, cast, create_cluster
from clusterkit.runtime.shutdown.timetable import StopTimetable

# The short `drain_timeout` that cuts a handler would leave a busy machine no time for the Bye.
StopTimetable.seconds_to_send = lambda *_: 60


def linger():
    print("lingering", flush=True)
    os.read(0, 1)


class Worker(GenServer):
    @cast
    async def cleanup(self):
        try:
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(linger)

    @cast
    async def awaited_thread(self):
        await trio.to_thread.run_sync(linger)

    @cast
    async def thread(self):
        def outlive_main():
            threading.main_thread().join()
            linger()

        threading.Thread(target=outlive_main, daemon=False).start()

    @cast
    async def child(self):
        try:
            await trio.sleep_forever()
        finally:
            if os.fork() == 0:
                signal.pause()  # the test ends the process group
                os._exit(0)
            linger()


class AioWorker(aio.GenServer):
    @cast
    async def cleanup(self):
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.to_thread(linger)

    @cast
    async def thread(self):
        await asyncio.to_thread(linger)


async def embed(seed):
    """Run a node, and live on after its block."""
    config = Config(drain_timeout=float(os.environ["CLUSTERKIT_CONFIG_DRAIN_TIMEOUT"]))
    async with create_cluster(
        "baz", port=0, seeds=[seed], actors={"w": Worker}, config=config
    ) as node:
        await node.serve_forever()
    await trio.sleep_forever()


if __name__ == "__main__":
    trio.run(embed, sys.argv[1])
