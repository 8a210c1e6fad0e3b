"""After a `post`, the `result` of the same code answers for that post."""

import asyncio  # noqa: TID251
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
import trio

from clusterkit import (
    DurableEntity,
    GenServer,
    NoSuchRun,
    TaskRunning,
    aio,
    blocking,
    call,
    create_client,
    saga,
)
from clusterkit.actors.tasks.own_runs import MOST_ENTITIES, own_posts, remember_post
from clusterkit.errors import CallTimeout
from tests.durable.tasks.sagas import DAY, STORE, once
from tests.durable.transactions.applications import LIBRARIES
from tests.fronts.aio.running import HERE, on_asyncio
from tests.promises import Promise
from tests.store.nodes import node_with


class Payroll(DurableEntity[int], kind="payroll"):
    @saga(public=True)
    async def slip(self, run, name: str, seconds: float = 0) -> str:
        if seconds:
            await run.sleep("print", seconds)
        return name

    @saga(public=True)
    async def refresh(self, run) -> str:
        await run.sleep("load", 1)
        return "fresh"

    @call
    async def slip_for(self, name: str) -> None:
        await self.slip.start(name)

    @call(read_only=True)
    def peek(self) -> int:
        return self.state


class SlipReader(GenServer):
    @call
    async def latest(self) -> str:
        return await self.node.entity(Payroll, 1).result(Payroll.slip)


async def payroll_on(sim):
    node = await sim.start("a", entities=[Payroll], store=STORE)
    return node, node.entity(Payroll, 1).within(60)


async def other_view(payroll, name):
    """Run the task after the run that is under way. Give this a task of its own."""
    own_posts.set(None)
    await payroll.result(Payroll.slip)
    await payroll.post(Payroll.slip, name)
    assert await payroll.result(Payroll.slip) == name


async def as_other_caller(payroll, name):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(other_view, payroll, name)


@Promise("result-is-of-own-post")
async def test_a_later_run_does_not_replace_the_own_result(store_url):
    async with node_with(store_url, entities=[Payroll]) as node:
        payroll = node.entity(Payroll, 1).within(60)
        assert await payroll.post(Payroll.slip, "ann") is None
        await as_other_caller(payroll, "bob")
        await payroll.call(Payroll.peek)
        await node.proxy(Payroll, payroll).peek()
        assert await node.entity(Payroll, 1).result(Payroll.slip) == "ann"
        assert await payroll.result(Payroll.slip) == "bob"


@Promise("result-is-of-own-post")
@once
async def test_a_client_whose_post_is_set_aside_gets_its_error(sim):
    node, payroll = await payroll_on(sim)
    await payroll.post(Payroll.slip, "ann", 5)
    options = {"cookie": "simulated", "platform": sim.platform("c")}
    async with create_client("c", nodes=[node.address], **options) as client:
        await client.entity(Payroll, 1).post(Payroll.slip, "bob")
        with pytest.raises(TaskRunning):
            await client.entity(Payroll, 1).result(Payroll.slip)
    assert await payroll.result(Payroll.slip) == "ann"


@once
async def test_a_repeated_request_awaits_its_first_run(sim):
    _, payroll = await payroll_on(sim)
    for _ in range(2):
        await payroll.idempotent("click").post(Payroll.slip, "ann", 2)
    await as_other_caller(payroll, "bob")
    assert await payroll.idempotent("click").result(Payroll.slip) == "ann"


@once
async def test_a_poll_keeps_its_post_until_it_has_the_result(sim):
    _, payroll = await payroll_on(sim)
    await payroll.post(Payroll.slip, "ann", 3)
    with pytest.raises(CallTimeout):
        await payroll.within(0).result(Payroll.slip)
    await payroll.post(Payroll.refresh)
    await as_other_caller(payroll, "bob")
    assert await payroll.result(Payroll.slip) == "ann"


@once
async def test_a_handler_that_may_start_a_run_brings_back_the_latest_run(sim):
    node, payroll = await payroll_on(sim)
    for send in (
        partial(payroll.call, Payroll.slip_for),
        partial(payroll.post, Payroll.slip_for),
        partial(payroll.idempotent(1).call, Payroll.slip_for),
        partial(node.call, payroll.name, "slip_for"),
        node.proxy(Payroll, payroll).slip_for,
    ):
        await payroll.post(Payroll.slip, "old")
        await trio.sleep(1)
        await send("new")
        await trio.sleep(1)
        assert await payroll.result(Payroll.slip) == "new"


@once
async def test_callers_share_a_task_without_arguments(sim):
    _, payroll = await payroll_on(sim)
    for _ in range(2):
        await payroll.post(Payroll.refresh)
    assert await payroll.result(Payroll.refresh) == "fresh"


@once
async def test_an_actor_does_not_inherit_the_posts_of_its_starter(sim):
    node, payroll = await payroll_on(sim)
    await payroll.post(Payroll.slip, "ann")
    await as_other_caller(payroll, "bob")
    reader = await node.start("reader", SlipReader)
    assert await reader.call(SlipReader.latest) == "bob"


@once
async def test_an_expired_own_result_is_not_awaited_for_ever(sim):
    _, payroll = await payroll_on(sim)
    await payroll.post(Payroll.slip, "ann")
    await trio.sleep(1)
    await sim.skip(DAY + 100)
    with pytest.raises(NoSuchRun):
        await payroll.result(Payroll.slip)


async def test_a_context_remembers_only_its_latest_entities():
    for n in (*range(MOST_ENTITIES), 0, MOST_ENTITIES):
        remember_post(None, str(n), "slip")
    assert {*own_posts.get()} == {str(n) for n in range(MOST_ENTITIES + 1)} - {"1"}


@on_asyncio
@pytest.mark.parametrize("mode", ["loop", "thread"])
async def test_asyncio_code_may_post_through_gather(sqlite_url, mode):
    options = {"entities": [Payroll], "store": sqlite_url, "run_in": mode}
    async with aio.create_cluster("a", **HERE, **options) as node:
        payroll = node.entity(Payroll, 1).within(60)
        await asyncio.gather(payroll.post(Payroll.slip, "ann"))
        await asyncio.create_task(other_view(payroll, "bob"))
        assert await asyncio.gather(payroll.result(Payroll.slip)) == ["ann"]
        assert await payroll.result(Payroll.slip) == "bob"


def test_a_thread_gets_its_own_result_only_from_the_reference_that_has_posted(
    sqlite_url,
):
    options = {"entities": [Payroll], "store": sqlite_url}
    with blocking.create_cluster("a", **HERE, **options) as node:
        payroll = node.entity(Payroll, 1)

        def other_request():
            payroll.result(Payroll.slip)
            payroll.post(Payroll.slip, "bob")
            return payroll.result(Payroll.slip)

        with ThreadPoolExecutor(1) as other:
            other.submit(int).result()  # a new thread may inherit the context
            payroll.within(60).post(Payroll.slip, "ann")
            assert other.submit(other_request).result() == "bob"
        assert node.entity(Payroll, 1).result(Payroll.slip) == "bob"
        payroll.call(Payroll.peek)
        assert payroll.within(30).result(Payroll.slip) == "ann"


@Promise("result-is-of-own-post")
@on_asyncio
async def test_a_post_in_an_async_transaction_has_its_own_result(store_url):
    url, _, prefix = store_url.partition("&prefix=")
    driver = "asyncpg" if prefix else "alchemy-async-connection-aiosqlite"
    options = {"entities": [Payroll], "store": store_url}
    async with aio.create_cluster("a", **HERE, **options) as node:
        payroll = node.entity(Payroll, 1).within(60)
        await payroll.call(Payroll.slip_for, "earlier")
        assert await payroll.result(Payroll.slip) == "earlier"
        async with LIBRARIES[driver].open(url, False) as app, app.begin():
            post = app.post(Payroll, 1, Payroll.slip, "ann", prefix=prefix or "ck_")
            assert await post is None
        await asyncio.create_task(other_view(payroll, "bob"))
        assert await payroll.result(Payroll.slip) == "ann"
