"""Nodes of `blocking` start an asyncio loop when an actor needs one."""

import asyncio
import os
import signal
import socket
import sys
import threading

import anyio
import pytest
import trio

from clusterkit import Config, GenServer, Supervisor, aio, blocking, call, cast
from clusterkit.blocking import creation
from clusterkit.blocking.bridge import OnThreads
from clusterkit.node.messaging import runtime_of
from tests.fronts.aio.running import HERE

OPTIONS = {**HERE, "config": Config(call_timeout=60)}


class Worker(aio.GenServer):
    @call
    async def wait_in_all_ways(self):
        await asyncio.sleep(0.001)
        await anyio.sleep(0.001)
        answers = [await asyncio.to_thread(str, "thread")]
        near, far = socket.socketpair()
        with far:
            reader, writer = await asyncio.open_connection(sock=near)
            threading.Timer(0.001, far.send, [b"socket"]).start()
            answers.append((await reader.readexactly(6)).decode())
            writer.close()
            await writer.wait_closed()
        return [*answers, await self.node.call("plain", "word")]

    @call
    def begin(self):
        self.later = asyncio.get_running_loop().create_future()
        asyncio.get_running_loop().call_later(0.001, self.later.set_result, "timer")

    @call
    async def finish(self):
        return await self.later

    @call(concurrent=True)
    async def spin_until_told(self):
        self.is_told = False
        await self.node.cast(self.name, "tell")
        while not self.is_told:
            await asyncio.sleep(0)

    @cast
    def tell(self):
        self.is_told = True


class Plain(GenServer):
    @call
    async def word(self):
        await trio.sleep(0.001)
        return "trio"


class Parent(Supervisor):
    async def init(self):
        await self.start_child("worker", Worker)


def works(node):
    assert node.call("worker", "wait_in_all_ways") == ["thread", "socket", "trio"]
    node.call("worker", "begin")
    assert node.call("worker", "finish") == "timer"
    node.call("worker", "spin_until_told")
    return True


@pytest.mark.parametrize(
    "actors",
    [{"worker": Worker}, {"worker": lambda: Worker()}, {"parent": Parent}],
)
def test_a_class_a_function_or_a_supervisor_makes_the_actor(actors):
    with blocking.create_cluster(
        "a", actors={"plain": Plain, **actors}, **OPTIONS
    ) as node:
        assert works(node)


def test_the_node_has_no_loop_until_an_actor_needs_it():
    with blocking.create_cluster("a", actors={"plain": Plain}, **OPTIONS) as node:
        assert runtime_of(node._target).binding is None
        node.start("worker", Worker)
        assert works(node)


def test_references_work_in_a_loop_that_starts_while_the_block_begins(monkeypatch):
    found = []

    class Starter(Plain):
        async def init(self):
            found.extend([self.node, trio.lowlevel.current_trio_token()])

    class Asker(aio.GenServer):
        @call
        async def ask(self):
            return await self.node.ref(Plain, "plain").call(Plain.word)

    def after_a_switch_of_threads(guard):
        if not guard.is_here:
            trio.from_thread.run(found[0].start, None, Asker, trio_token=found[1])
        return OnThreads(guard)

    monkeypatch.setattr(creation, "OnThreads", after_a_switch_of_threads)
    with blocking.create_cluster("a", actors={"plain": Starter}, **OPTIONS) as node:
        assert node.start("asker", Asker).call(Asker.ask) == "trio"


def test_the_end_of_the_node_ends_what_actors_have_left_in_the_loop(caplog):
    story = []

    async def linger():
        try:
            await asyncio.Future()
        finally:
            await asyncio.sleep(0)
            story.append("left task")

    class Careless(aio.GenServer):
        async def init(self):
            self.task = asyncio.create_task(linger())
            story.append(asyncio.get_running_loop())
            story[0].call_soon(sys.exit)

        async def terminate(self, reason):
            await asyncio.sleep(0.001)
            story.append("terminate")

    with blocking.create_cluster("a", actors={"careless": Careless}, **OPTIONS):
        pass
    assert story[1:] == ["terminate", "left task"]
    assert story[0].is_closed()
    assert "belongs to no actor" in caplog.text


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_process_gets_a_loop_of_its_own():
    actors = {"plain": Plain, "worker": Worker}
    node = blocking.process_node("loop-{pid}", actors=actors, **OPTIONS)
    try:
        assert works(node)
        if (child := os.fork()) == 0:
            try:
                signal.alarm(100)
                os._exit(not works(node))
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0
        assert works(node)
    finally:
        node.close()


def test_the_loop_closes_a_generator_that_a_handler_drops_before_its_first_wait():
    class Reader(aio.GenServer):
        async def rows(self):
            try:
                yield "first"
            finally:
                await asyncio.sleep(0)
                self.closed.set()

        @call
        async def read_one(self):
            self.closed = asyncio.Event()
            row = await anext(self.rows())
            await self.closed.wait()
            return row

    with blocking.create_cluster("a", **OPTIONS, actors={"reader": Reader}) as node:
        assert [node.call("reader", "read_one") for _ in range(2)] == ["first"] * 2


def test_a_row_of_handlers_lets_the_task_run_that_they_feed():
    class Feeder(aio.GenServer):
        @call
        async def feed_and_read(self):
            self.queue = asyncio.Queue(4)
            self.reader = asyncio.create_task(self.read())
            for n in range(20):
                await self.node.cast(self.name, "feed", n)

        async def read(self):
            return [await self.queue.get() for _ in range(20)]

        @cast
        async def feed(self, n):
            self.queue.put_nowait(n)

        @call
        async def result(self):
            return await self.reader

    with blocking.create_cluster("a", **OPTIONS, actors={"feeder": Feeder}) as node:
        node.call("feeder", "feed_and_read")
        assert node.call("feeder", "result") == [*range(20)]
