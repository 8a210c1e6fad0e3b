"""Programs whose node is a guest: `python guest_program.py LOOP RUNNER SCENE`.

They print what happens, a line each.
"""

import asyncio
import os
import sys
import warnings
from functools import partial

import trio
import uvloop

from clusterkit import GenServer, aio, call

say = partial(print, flush=True)


class OnTrio(GenServer):
    @call
    async def echo(self, value):
        return value

    async def terminate(self, reason):
        await trio.sleep(0.001)
        say("trio ended")


class OnLoop(aio.GenServer):
    async def terminate(self, reason):
        await asyncio.sleep(0.001)
        say("loop ended")


def node():
    actors = {"t": OnTrio, "l": OnLoop}
    return aio.create_cluster("a", port=0, cookie="guest-test", actors=actors)


async def idle():
    async with node():
        say("ready")
        await asyncio.sleep(100)


async def busy():
    async with node() as a:
        say("ready")
        while True:
            await asyncio.gather(*(a.call("t", "echo", n) for n in range(8)))


async def serve():
    async with node() as a:
        asyncio.get_running_loop().call_soon(say, "ready")
        await a.serve_forever()


BLOCKS = []


async def leave_open():
    BLOCKS.append(node())
    await BLOCKS[0].__aenter__()


async def child(parents):
    try:
        await parents.call("t", "echo", 1)
    except Exception as error:
        say(f"refused: {'parent process' in str(error)}")
    async with node() as own:
        say(await own.call("t", "echo", "child"))


async def fork():
    async with (
        node() as a,
        aio.create_client(
            "web", nodes=[a.address], cookie="guest-test", run_in="loop"
        ) as client,
    ):
        await client.call("t", "echo", 1)
        warnings.filterwarnings("ignore", ".*multi-threaded.*")
        if (pid := os.fork()) == 0:
            trio.run(trio.sleep, 0)
            asyncio.run(child(a))
            os._exit(0)
        await asyncio.to_thread(os.waitpid, pid, 0)
        say(await client.call("t", "echo", "parent"))


if __name__ == "__main__":
    kind, runner, scene = sys.argv[1:]
    new_loop = {"asyncio": asyncio, "uvloop": uvloop}[kind].new_event_loop
    if runner == "run":
        with asyncio.Runner(loop_factory=new_loop) as running:
            running.run(globals()[scene]())
    else:
        loop = new_loop()
        loop.run_until_complete(globals()[scene]())
        if runner == "closed":
            loop.close()
