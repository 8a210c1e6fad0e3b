"""Senders on each front keep their order while real hosts restart."""

import subprocess
import sys
from contextlib import ExitStack, asynccontextmanager
from itertools import product

import trio
from trio.to_thread import run_sync

from tests.durable.hosts import ROOT, Hosts, environment, until_hosted_by
from tests.entities.order import sender_program
from tests.entities.order.sender_program import KEYS
from tests.promises import Promise

TRAIL = """
import trio
from clusterkit import Entity, call, cast

class Trail(Entity):
    def __init__(self):
        self.numbers = {}

    def dump(self):
        return self.numbers

    def load(self, value):
        self.numbers = value

    @cast
    async def put(self, sender, number):
        self.numbers.setdefault(sender, []).append(number)

    @cast
    async def stall(self, seconds):
        await trio.sleep(seconds)

    @call
    def read(self):
        return self.numbers
"""

FRONTS = "trio", "asyncio_loop", "asyncio_thread", "blocking"
SENDERS = [*product(FRONTS, ["node", "client"])]


@asynccontextmanager
async def senders(addresses):
    """Let all senders cast during the block; yield a map that gets their numbers of casts."""
    sent, processes = {}, {}
    with ExitStack() as stack:
        for words in SENDERS:
            command = [sys.executable, sender_program.__file__, *words, *addresses]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            process = subprocess.Popen(command, env=environment(), **pipes)  # noqa: ASYNC220
            processes["-".join(words)] = stack.enter_context(process)
            stack.callback(process.kill)
        for process in processes.values():
            assert await run_sync(process.stdout.readline) == b"begun\n"
        yield sent
        for process in processes.values():
            process.stdin.close()
        for name, process in processes.items():
            sent[name] = int(await run_sync(process.stdout.read))
            assert await run_sync(process.wait, 60) == 0


async def restart_under_load(folder, package_of_b):
    """Restart `a` and then `b`; return what each sender has sent, and each entity has seen."""
    (folder / "trail.py").write_text(TRAIL)
    packages = {"a": ROOT, "b": package_of_b}

    async def start(name):
        await hosts.start(name, "trail=trail:Trail", package=packages[name])

    async def pile_up():
        """Let casts wait in the mailboxes: some briefly, some longer than a sender waits."""
        for key, seconds in zip(KEYS, [0, 0.2, 0.4, 1] * 3, strict=True):
            await client.cast(f"trail/{key}", "stall", seconds)
        await client.call(f"trail/{KEYS[1]}", "read", timeout=60)

    async def read():
        return [await client.call(f"trail/{k}", "read", timeout=60) for k in KEYS]

    with Hosts(folder, str(folder / "app.db")) as hosts:
        for name in packages:
            await start(name)
        async with hosts.client() as client:
            await until_hosted_by(client, "trail", KEYS, packages)
            async with senders(hosts.addresses.values()) as sent:
                for name in packages:
                    await pile_up()
                    await hosts.end(name)
                    await pile_up()
                    await start(name)
                    await until_hosted_by(client, "trail", KEYS, packages)
                    await read()  # the moves have ended
            total = len(KEYS) * sum(sent.values())
            with trio.move_on_after(30):
                while sum(len(n) for t in await read() for n in t.values()) < total:
                    await trio.sleep(0.1)
            return {name: [*range(n)] for name, n in sent.items()}, await read()


@Promise("order-survives-move")
async def test_each_front_keeps_its_order_through_a_rolling_restart(tmp_path):
    sent, trails = await restart_under_load(tmp_path, ROOT)
    assert trails == [sent] * len(KEYS)


@Promise("neighbouring-releases-cooperate")
async def test_the_order_holds_beside_a_host_of_the_previous_release(
    tmp_path, previous_release
):
    sent, trails = await restart_under_load(tmp_path, previous_release)
    assert trails == [sent] * len(KEYS)
