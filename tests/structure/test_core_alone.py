"""The core stands alone: a node of plain actors loads no store, lock, entity or feed."""

import subprocess
import sys

import pytest

PROGRAM = """
import sys
import trio
from clusterkit import *
from clusterkit.errors import ConfigError

OPTIONAL = "composition inspection feeds sagas durable entities locks store".split()

def loaded():
    packages = tuple(f"clusterkit.{name}" for name in OPTIONAL)
    return {name for name in sys.modules if name.startswith(packages)}

def node_with(name, **options):
    return create_cluster(name, port=0, cookie="x" * 32, **options)

async def command(node, *words):
    tool = [sys.executable, "-m", "clusterkit", "-p", str(node.port), *map(str, words)]
    return (await trio.run_process(tool, capture_stdout=True)).stdout.decode()

class Counter(GenServer):
    value = 0

    @cast
    def add(self, n):
        self.value += n

    @call
    def read(self):
        return self.value
"""


@pytest.fixture
def run(monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_COOKIE", "x" * 32)

    def run(program):
        subprocess.run(
            [sys.executable, "-c", PROGRAM + program], check=True, timeout=60
        )

    return run


def test_a_ring_of_plain_actors_loads_no_optional_part(run):
    run("""
async def main():
    async with node_with("foo") as foo, node_with("bar") as bar, node_with("baz") as baz:
        await bar.start("counter", Counter)
        await command(foo, "meet", "bar", bar.host, bar.port)
        await command(foo, "insert", "baz", baz.host, baz.port)
        assert "baz" in await command(foo, "inspect")
        await command(foo, "remove", "baz")
        assert "pong" in await command(foo, "ping", "bar")
        counter = foo.ref(Counter, "counter", at="bar")
        await counter.cast(Counter.add, 5)
        assert await counter.call(Counter.read) == 5
        async with create_client("web", nodes=[bar.address]) as client:
            assert await client.ref(Counter, "counter", at="bar").call(Counter.read) == 5
        assert foo.is_ready and foo.statistics().entities == ()

trio.run(main)
assert not loaded(), loaded()
""")


def test_a_plain_node_loads_what_a_method_or_a_command_needs(run):
    run("""
class Denied(Rejected):
    code = "forbidden"

class Guard(GenServer):
    @call
    def enter(self):
        raise Denied("no")

async def main():
    async with node_with("foo", actors={"counter": Counter}) as foo:
        assert not foo.store.is_configured
        for use in foo.store.database, lambda: foo.lock("a"), lambda: foo.once("a", print):
            try:
                use()
            except ConfigError as error:
                assert "store" in str(error)
            else:
                raise AssertionError("it has no store")
        assert "clusterkit.entities" not in loaded()
        assert "Counter" in await command(foo, "show", "counter")
        async with node_with("bar", actors={"guard": Guard}) as bar:
            await foo.meet(bar.address)
            try:
                await foo.ref(Guard, "guard", at="bar").call(Guard.enter)
            except Denied:  # not the class that the commands have for this code
                return
    raise AssertionError("the call was not refused")

trio.run(main)
""")


def test_a_node_loads_at_its_start_what_its_arguments_need(run):
    run("""
class Ticker(GenServer):
    @feed
    def ticks(self) -> int:
        return 7

class Cart(Entity, kind="cart"):
    @call
    def size(self):
        return 0

async def main():
    async with node_with("foo", actors={"ticker": Ticker}) as foo:
        assert "clusterkit.feeds.host" in loaded()
        async with node_with("bar", entities=[Cart]) as bar:
            before = loaded()
            assert {"clusterkit.sagas.once_ids", "clusterkit.sagas.steps.step_try"} < before
            assert "clusterkit.durable.host" not in before
            await foo.meet(bar.address)
            assert await foo.entity(Cart, 1).call(Cart.size) == 0
    assert loaded() == before, loaded() - before

trio.run(main)
""")


ON_ASYNCIO = """
import asyncio
from clusterkit import aio, blocking

class Worker(aio.GenServer):
    value = 0

    @cast
    def add(self, n):
        self.value += n

    @call
    async def read(self):
        await self.double.start()
        return self.value

    @task
    async def double(self, run):
        await asyncio.sleep(0.001)
        self.result = await asyncio.to_thread(lambda: 2 * self.value)

    @stream
    async def results(self):
        while not hasattr(self, "result"):
            await asyncio.sleep(0.001)
        yield self.result
"""


def test_a_plain_node_and_a_client_on_asyncio_load_no_optional_part(run):
    run(f"""{ON_ASYNCIO}
from clusterkit.aio import handler_runner
handler_runner.has_pool = lambda: True  # as with Django, which needs wrapped executors

async def main():
    options = dict(port=0, actors=dict(worker=Worker), run_in="loop")
    async with aio.create_cluster("foo", **options) as foo:
        async with aio.create_client("web", nodes=[foo.address]) as client:
            await foo.ref(Worker, "worker").cast(Worker.add, 5)
            assert await foo.ref(Worker, "worker").call(Worker.read) == 5
            worker = client.ref(Worker, "worker", at="foo")
            async with worker.stream(Worker.results) as results:
                assert [result async for result in results] == [10]
    async with aio.create_cluster("bar", port=0, run_in="thread", entities=[]) as bar:
        counter = await bar.start("counter", Counter)
        await counter.cast(Counter.add, 5)
        assert await counter.call(Counter.read) == 5

asyncio.run(main())
assert not loaded(), loaded()
""")


def test_a_plain_node_and_a_client_for_threads_load_no_optional_part(run):
    run(f"""{ON_ASYNCIO}
with blocking.create_cluster("foo", port=0, actors=dict(worker=Worker)) as foo:
    with blocking.create_client("web", nodes=[foo.address]) as client:
        worker = client.ref(Worker, "worker", at="foo")
        worker.cast(Worker.add, 5)
        assert worker.call(Worker.read) == 5
        with worker.stream(Worker.results) as results:
            assert list(results) == [10]
assert not loaded(), loaded()
assert aio.store.AioTable and blocking.locks.BlockingJob and not hasattr(aio, "parts")
""")


def test_the_command_run_loads_no_optional_part_for_a_plain_node(
    run, tmp_path, monkeypatch
):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    run(f"""{ON_ASYNCIO}
import os, signal
from clusterkit.cli.main import main

class Last(Worker):
    async def init(self):
        await self.end.start()

    @task
    async def end(self, run):
        while not (self.node.is_ready and callable(signal.getsignal(signal.SIGTERM))):
            await asyncio.sleep(0.001)
        os.kill(os.getpid(), signal.SIGTERM)

os.chdir({str(tmp_path)!r})
assert main(["run", "foo", "--port", "0", "--actor", "last=__main__:Last"]) == 0
assert not loaded(), loaded()
""")


def test_a_node_on_asyncio_loads_at_its_start_what_its_store_needs(run, tmp_path):
    run(f"""{ON_ASYNCIO}
from dataclasses import dataclass

@dataclass
class State:
    pass

class Order(aio.DurableEntity[State], kind="order"):
    @task(durable=True, public=True)
    async def ship(self, run) -> int:
        await asyncio.sleep(0.001)
        return await run.step("pack", pack, timeout=30)

async def pack() -> int:
    return await asyncio.to_thread(int, "7")

async def job(run):
    await asyncio.to_thread(int)

def ours():
    return loaded() | set(filter(lambda m: m.startswith(FRONTS), sys.modules))

FRONTS = "clusterkit.aio", "clusterkit.blocking", "clusterkit.bridge", "clusterkit.trans"

async def main():
    options = dict(port=0, entities=[Order], store={str(tmp_path / "app.db")!r})
    async with aio.create_cluster("foo", **options) as foo:
        before = ours()
        order = foo.entity(Order, 1)
        await order.post(Order.ship)
        assert await order.result(Order.ship) == 7
        async with foo.lock("a"):
            await foo.store.table("t").set("k", 1)
        await (await foo.once("j", job)).wait()
        assert await asyncio.to_thread(foo.blocking.store.table("t").get, "k") == 1
    assert ours() == before, ours() - before

asyncio.run(main())
""")
