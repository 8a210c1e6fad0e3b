"""Programs that need a process of their own: `python -m tests.store.programs name …`."""

import itertools
import os
import signal
import subprocess
import sys
import traceback
from pathlib import Path

import trio

from clusterkit import Config, create_cluster
from clusterkit.errors import ClusterError, StoreFull, StoreReadOnly


def node_with(url):
    return create_cluster(
        "a", port=0, cookie="test", store=url, config=Config(store_timeout=30)
    )


async def outcome(awaitable):
    try:
        await awaitable
    except ClusterError as error:
        return type(error)
    return None


async def save_forever(url, kind):
    """Print each key when its save is acknowledged."""
    numbers = itertools.count()

    async def save(table):
        for n in numbers:
            await table.set(str(n), bytes(300))
            os.write(1, b"%d\n" % n)

    async with node_with(url) as node, trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(save, node.store.table(kind))


def mount(folder, options):
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", folder], check=True)


async def fill(folder):
    """Fill a tiny disk, make room, then make it read-only. It needs its own mounts."""
    mount(folder, "size=1m")
    ballast, url = Path(folder, "ballast"), f"{folder}/app.db"
    ballast.write_bytes(bytes(500_000))
    async with node_with(url) as node:
        table, saved = node.store.table("t"), 0
        while not (error := await outcome(table.set(str(saved), bytes(20_000)))):
            saved += 1
        assert error is StoreFull
        assert node.store.database().full_until > trio.current_time()
        assert await table.count() == saved > 0
        ballast.unlink()
        await table.set("more", bytes(20_000))

    async def values():
        async with node_with(url) as node:
            return [value async for value in node.store.table("t").values()]

    assert await values() == [bytes(20_000)] * (saved + 1)
    mount(folder, "remount,ro")
    assert await outcome(values()) is StoreReadOnly


async def fork(url):
    """A forked child runs a node, saves after its parent's node has ended, and is killed."""
    (started, tell_started), (ended, tell_ended) = os.pipe(), os.pipe()

    async def child(inherited):
        assert await outcome(inherited.get("a")) is ClusterError
        async with node_with(url) as node:
            await node.store.table("t").add("a", 2)
            os.write(tell_started, b".")
            await trio.lowlevel.wait_readable(ended)
            await node.store.table("t").add("a", 4)
            os.kill(os.getpid(), signal.SIGKILL)

    def start_child(table):
        if pid := os.fork():
            os.close(tell_started)
            return pid
        try:
            os.close(tell_ended)
            trio.run(child, table)
        finally:
            traceback.print_exc()
            os._exit(1)

    async with node_with(url) as node:
        table = node.store.table("t")
        await table.add("a", 1)
        pid = await trio.to_thread.run_sync(start_child, table)
        await trio.lowlevel.wait_readable(started)
        await table.add("a", 3)
    os.close(tell_ended)
    await trio.to_thread.run_sync(os.waitpid, pid, 0)
    async with node_with(url) as node:
        assert await node.store.table("t").get("a") == {1, 2, 3, 4}


if __name__ == "__main__":
    trio.run(globals()[sys.argv[1]], *sys.argv[2:])
