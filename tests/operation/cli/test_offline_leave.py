"""Each front refuses a `leave` or `remove` beside hosts that are all offline."""

import asyncio  # noqa: TID251 - one test uses that front
from functools import partial

import pytest
import trio

from clusterkit import Entity, aio, blocking
from clusterkit.errors import RingError
from clusterkit.node.overview.overview import overview_of
from tests.operation.cli.conftest import COOKIE
from tests.waiting import eventually

OPTIONS = {"port": 0, "cookie": COOKIE}


class Van(Entity, kind="van"): ...


class AioVan(aio.Entity, kind="van"): ...


@pytest.fixture
async def foo(start_node):
    async with start_node("foo", entities=[Van]) as node:
        node.set_online(False)
        yield node


async def until_bar_hosts(foo):
    await eventually(lambda: foo._runtime.router.owner("van/1") == "bar")


@pytest.mark.parametrize("words", [["leave"], ["remove", "bar"], ["mremove", "bar"]])
async def test_a_command_is_refused_unless_it_is_forced(cli, foo, start_node, words):
    async with start_node("bar", entities=[Van], seeds=[foo.address]) as bar:
        await until_bar_hosts(foo)
        await eventually(lambda: bar.gossip.stranded_kinds(["bar"]))
        run = partial(cli, "-p", (bar if words == ["leave"] else foo).port, *words)
        ran = await run()
        assert (ran.status, ran.code) == (1, "ring")
        assert "hosts of van are offline" in ran.err
        with pytest.raises(RingError):  # the dashboard's button
            await overview_of(foo).act("remove", "bar", by="ann")
        assert (await run("--force")).status == 0
        await eventually(lambda: not foo.gossip.is_member("bar"))


async def test_asyncio_and_threads_get_the_error(foo):
    options = OPTIONS | {"seeds": [foo.address]}

    async def on_asyncio():
        async with aio.create_cluster("bar", entities=[AioVan], **options) as bar:
            await asyncio.to_thread(
                trio.from_thread.run, until_bar_hosts, foo, trio_token=token
            )
            with pytest.raises(RingError, match="offline"):
                await bar.gossip.leave()

    def in_a_thread():
        with blocking.create_cluster("bar", entities=[Van], **options) as bar:
            trio.from_thread.run(until_bar_hosts, foo)
            with pytest.raises(RingError, match="offline"):
                bar.gossip.leave()

    token = trio.lowlevel.current_trio_token()
    for program in (lambda: asyncio.run(on_asyncio()), in_a_thread):
        await trio.to_thread.run_sync(program)
        await eventually(lambda: not foo.gossip.is_member("bar"))  # a shutdown leaves
