"""`aio.run`: asyncio's libraries in handlers."""

import asyncio
import threading

import pytest
import trio

from clusterkit import Config, GenServer, aio, blocking, call, create_cluster
from clusterkit.errors import ActorDown, ClusterError, RemoteFault

from .running import HERE, in_thread, in_thread_and_loop, on_asyncio, until

pytestmark = in_thread_and_loop


class User(GenServer):
    """Uses a library that runs on asyncio only."""

    def __init__(self, library=None):
        self.library = library

    @call(concurrent=True)
    async def use(self, *args):
        return await aio.run(self.library, *args)

    @call
    async def where(self):
        async def here():
            return threading.current_thread().name, id(asyncio.get_running_loop())

        return await aio.run(here)

    @call
    async def give_up(self):
        with trio.CancelScope() as scope:
            scope.deadline = trio.current_time()  # in the past, when anything waits
            return await aio.run(self.library)
        return "given up"


@on_asyncio
async def test_a_coroutine_runs_in_the_loop_of_the_node():
    loop = asyncio.get_running_loop()

    async def library(n):
        await asyncio.sleep(0)
        return [n, asyncio.get_running_loop() is loop]

    async with aio.create_cluster("a", **HERE, actors={"u": User(library)}) as node:
        assert await node.call("u", "use", 5) == [5, True]


@in_thread
async def test_a_node_on_trio_has_one_loop_for_all_handlers():
    async with create_cluster("a", **HERE, actors={"u": User, "v": User}) as node:
        name, loop = await node.call("u", "where")
        assert name == "clusterkit-asyncio"
        assert await node.call("v", "where") == (name, loop)


@in_thread
def test_a_blocking_node_has_one_loop_for_all_handlers():
    with blocking.create_cluster("a", **HERE, actors={"u": User, "v": User}) as node:
        assert node.call("u", "where") == node.call("v", "where")


@on_asyncio
async def test_a_cancelled_handler_cancels_the_coroutine_and_waits_for_its_end():
    steps, started = [], asyncio.Event()

    async def library():
        started.set()
        try:
            await asyncio.sleep(60)
        finally:
            await asyncio.sleep(0.01)
            steps.append("cleaned up")

    async with aio.create_cluster("a", **HERE, actors={"u": User(library)}) as node:
        using = asyncio.create_task(node.call("u", "use"))
        await started.wait()
        using.cancel()
        await asyncio.wait({using})
        await until(lambda: steps == ["cleaned up"])
        assert await node.call("u", "give_up") == "given up"


@on_asyncio
async def test_no_cancelled_error_gets_into_a_handler():
    async def library():
        raise asyncio.CancelledError

    async with aio.create_cluster("a", **HERE, actors={"u": User(library)}) as node:
        with pytest.raises(RemoteFault, match="cancelled in its asyncio loop"):
            await node.call("u", "use")
        assert node.phase == "running"


@on_asyncio
async def test_the_exception_of_a_coroutine_reads_through_both_sides():
    class Odd(Exception):
        pass

    async def library():
        raise Odd("no")

    class Catching(User):
        @call
        async def traced(self):
            try:
                await aio.run(self.library)
            except Odd as error:
                names, trace = [], error.__traceback__
                while trace is not None:
                    names.append(trace.tb_frame.f_code.co_name)
                    trace = trace.tb_next
                return names

    async with aio.create_cluster("a", **HERE, actors={"u": Catching(library)}) as node:
        names = await node.call("u", "traced")
        assert names[0] == "traced"
        assert names[-1] == "library"


@in_thread
def test_a_loop_that_does_not_run_is_refused_at_once():
    async def library():
        return 1

    with asyncio.Runner() as runner:
        block = aio.create_cluster("a", **HERE, actors={"u": User(library)})

        async def enter():
            node = await block.__aenter__()
            return node, await node.call("u", "use")

        node, answer = runner.run(enter())
        assert answer == 1
        with pytest.raises(RemoteFault, match="does not run now"):
            node.blocking.call("u", "use")

        async def leave():
            await block.__aexit__(None, None, None)

        runner.run(leave())


@on_asyncio
async def test_on_asyncio_the_function_itself_is_awaited():
    with pytest.raises(RuntimeError, match="elsewhere await the function itself"):
        await aio.run(asyncio.sleep, 0)


@on_asyncio
async def test_a_handler_that_waits_ends_with_the_node():
    started = asyncio.Event()

    async def library():
        started.set()
        await asyncio.sleep(60)

    config = Config(drain_timeout=0.1)
    actors = {"u": User(library)}
    async with aio.create_cluster("a", **HERE, actors=actors, config=config) as node:
        using = asyncio.create_task(node.call("u", "use"))
        await started.wait()
    with pytest.raises((ActorDown, ClusterError)):
        await using
