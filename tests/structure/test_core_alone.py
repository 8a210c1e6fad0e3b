"""The core stands alone: a node of plain actors loads no store, lock, entity or feed."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.long

PROGRAM = """
import sys
import trio
from clusterkit import *
from clusterkit.errors import ConfigError

OPTIONAL = "optional", "inspection", "feeds", "entities", "locks", "store"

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
            await foo.meet(bar.address)
            assert await foo.entity(Cart, 1).call(Cart.size) == 0
    assert loaded() == before, loaded() - before

trio.run(main)
""")
