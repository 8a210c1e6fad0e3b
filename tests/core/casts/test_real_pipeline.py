"""An overloaded pipeline on three real processes, each of which restarts in turn.

The nodes have the default settings. This file is also the program that runs them:

    python test_real_pipeline.py NAME LOOP FOLDER PORT [ADDRESS …]
"""

import asyncio
import signal
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio
import uvloop

import clusterkit
from clusterkit import aio, cast, task
from tests.integration.processes import process
from tests.waiting import eventually

MAILBOX = 40
WORK = 0.005
SLOW_WORK = 0.6  # half a mailbox then takes longer than `drain_timeout`
# An outbox takes all that is offered while a node is away. Without this limit on the
# casts under way, a slow start of a process would leave a backlog of minutes.
AHEAD = 8 * MAILBOX


class Journal:
    """A file of numbers that outlasts the processes which add to it."""

    WIDTH = 8

    def __init__(self, path):
        self.path = path
        path.touch()

    def __len__(self):
        return self.path.stat().st_size // self.WIDTH

    def read(self):
        return [int(line) for line in self.path.read_text().split()]

    def add(self, number):
        with self.path.open("a") as file:
            file.write(f"{number}\n".rjust(self.WIDTH))


class Records:
    """What each stage has done, and the flags that steer the stages."""

    def __init__(self, folder):
        self.offered = Journal(folder / "offered")
        self.accepted = Journal(folder / "accepted")
        self.forwarded = Journal(folder / "forwarded")
        self.handled = Journal(folder / "handled")
        self.stop, self.stopped = folder / "stop", folder / "stopped"
        self.slow = folder / "slow"

    def is_backed_up(self):
        """Whether the middle stage's mailbox is full, which takes a full last one."""
        accepted, forwarded = len(self.accepted), len(self.forwarded)
        return (
            accepted - forwarded >= MAILBOX
            and forwarded - len(self.handled) >= MAILBOX // 2
        )


def stages(base, sleep, records):
    class Last(base):
        mailbox = MAILBOX

        @cast
        async def put(self, number):
            await sleep(SLOW_WORK if records.slow.exists() else WORK)
            records.handled.add(number)

    class Middle(base):
        mailbox = MAILBOX

        @cast
        async def put(self, number):
            await self.node.cast("stage@last", "put", number)
            records.forwarded.add(number)

    class Producer(base):
        async def init(self):
            await self.feed.start()

        @task
        async def feed(self, run):
            while not records.stop.exists():
                number = len(records.offered)
                if number - len(records.handled) < AHEAD:
                    records.offered.add(number)
                    await self.node.cast("stage@middle", "put", number)
                    records.accepted.add(number)
                await sleep(WORK / 2)
            records.stopped.touch()

    return {"last": Last, "middle": Middle, "producer": Producer}


async def serve(name, loop, folder, port, *others):
    if loop == "trio":
        library, sleep, options = clusterkit, trio.sleep, {}
    else:
        library, sleep, options = aio, asyncio.sleep, {"run_in": "loop"}
    stage = stages(library.GenServer, sleep, Records(Path(folder)))[name]
    state = Path(folder, f"{name}.state")
    async with library.create_cluster(
        name, port=int(port), cookie="test", state=state, **options
    ) as node:
        for address in others:
            await node.meet(address)
        await node.start("stage", stage)
        print(node.address, flush=True)  # noqa: T201
        await node.serve_forever()


@pytest.mark.parametrize("loop", ["trio", "uvloop"])
async def test_overload_and_a_rolling_restart_cost_no_cast(tmp_path, capfd, loop):
    records, nodes = Records(tmp_path), {}

    async def until_backed_up():
        """Casts must flow, too: only then does a new process handle its signals."""
        goal = len(records.handled) + MAILBOX
        await eventually(lambda: len(records.handled) >= goal)
        await eventually(records.is_backed_up)

    async with AsyncExitStack() as stack:

        async def start(name, port, *others):
            nodes[name] = await stack.enter_async_context(
                process(name, loop, tmp_path, port, *others, program=__file__)
            )

        async def end(name):
            await nodes[name].end(signal.SIGTERM)
            assert nodes[name].process.returncode == 0

        for name in "last", "middle", "producer":
            await start(name, 0, *(node.address for node in nodes.values()))
        for name in "producer", "middle", "last":
            await until_backed_up()
            if name == "last":
                records.slow.touch()  # so that it has to return its backlog
            await end(name)
            records.slow.unlink(missing_ok=True)
            await start(name, nodes[name].port)  # its state file has the others
        await until_backed_up()

        records.stop.touch()
        await eventually(records.stopped.exists)
        accepted = records.accepted.read()
        await eventually(lambda: accepted[-1] in records.handled.read())
        for name in "producer", "middle", "last":
            await end(name)

    handled = records.handled.read()
    assert records.forwarded.read() == handled
    cut = set(records.offered.read()) - set(accepted)
    assert len(cut) <= 1  # by the producer's restart
    assert handled == accepted
    assert "Traceback" not in capfd.readouterr().err


if __name__ == "__main__":
    if sys.argv[2] == "trio":
        trio.run(serve, *sys.argv[1:])
    else:
        uvloop.run(serve(*sys.argv[1:]))
