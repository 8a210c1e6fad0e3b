"""A request that follows the post which creates its entity gets no `NoSuchEntity`."""

from itertools import product

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit import (
    DurableEntity,
    Log,
    NoSuchEntity,
    Rejected,
    call,
    exists,
    feed,
    saga,
    task,
)
from clusterkit.errors import NodeDown, NoSuchActor
from tests.durable.transactions.applications import LIBRARIES
from tests.store.nodes import node_with

from .diaries import STORE, host, once


class Batch(DurableEntity[int], kind="batch", must_exist=True):
    lines = Log(str)

    @call
    async def submit(self, seconds: float) -> None:
        await trio.sleep(seconds)
        self.state = 7

    @saga(public=True)
    async def process(self, run, seconds: float) -> int:
        await run.sleep("wait", seconds)
        await run.update("create", self.submit, 0)
        return 7

    @saga(public=True)
    async def delegate(self, run, seconds: float) -> None:
        other = self.node.entity(Batch, f"{self.key}/part")
        await run.child("part", other, Batch.process, seconds)
        await run.update("create", self.submit, 0)

    @saga(public=True)
    async def spread(self, run, seconds: float) -> None:
        await run.each("parts", [seconds], lambda one: run.sleep("wait", one))
        await run.update("create", self.submit, 0)

    @saga(public=True)
    async def hurry(self, run, seconds: float) -> None:
        async with run.timeout("limit", 3600):
            await run.step("slow", self.pause, seconds)
            await run.update("create", self.submit, 0)

    @call
    async def begin(self, seconds: float, name: str = "private") -> None:
        await getattr(self, name).start(seconds)

    @call
    async def close(self, name: str = "private") -> None:
        self.delete()
        await getattr(self, name).start(3600)

    @saga
    async def clean(self, run, seconds: float) -> None:
        await run.sleep("first", 1)
        await run.sleep("second", seconds)

    @saga
    async def private(self, run, seconds: float) -> None:
        await run.step("slow", self.pause, seconds)
        await run.update("create", self.submit, 0)

    async def pause(self, seconds: float) -> None:
        await trio.sleep(seconds)

    @task(durable=True)
    async def plain(self, run, seconds: float) -> None:
        await run.sleep("wait", seconds)

    @saga(public=True)
    async def amend(self, run, waits: bool) -> None:
        if waits:
            await run.until("created", lambda: exists(self))
        await run.update("add", self.add)

    @call
    def refuse(self) -> None:
        raise Rejected

    @call
    def ignore(self) -> None:
        pass

    @call
    def add(self) -> int:
        self.state += 1
        return self.state

    @feed
    def size(self) -> int:
        return self.state


async def calls(batch):
    assert await batch.call(Batch.add) == 8


async def calls_with_key(batch):
    assert [await batch.idempotent("k").call(Batch.add) for _ in "12"] == [8, 8]


async def watches(batch):
    async with batch.subscribe(Batch.size) as updates:
        assert (await anext(updates)).value == 7


async def reads(batch):
    assert await batch.read(Batch.lines) == []


USES = calls, calls_with_key, watches, reads


@pytest.mark.parametrize("use", USES)
@once
async def test_a_request_waits_for_the_creation(sim, use):
    await host(sim, Batch)
    node = await host(sim, Batch, "b")
    cases = (Batch.submit, 0), (Batch.submit, 8), (Batch.begin, 8)
    cases += (Batch.process, 0), (Batch.process, 8)
    for key, (handler, seconds) in enumerate(cases):
        await (batch := node.entity(Batch, key)).post(handler, seconds)
        await use(batch)
    assert await batch.result(Batch.process) == 7


@once
async def test_posts_that_create_nothing_leave_the_entity_missing(sim):
    node = await host(sim, Batch)
    posts = [Batch.add], [Batch.refuse], [Batch.ignore], [Batch.close]
    posts += [Batch.begin, 3600, "plain"], [Batch.amend, False], [Batch.amend, True]
    posts += ([Batch.close, "clean"],)
    for key, (use, post) in enumerate(product(USES, posts)):
        await (batch := node.entity(Batch, key)).post(*post)
        await batch.post(Batch.ignore)  # a failing post holds it back
        with pytest.raises(NoSuchEntity):
            await use(batch)


@once
async def test_a_request_that_ends_before_the_creation_may_be_repeated(sim):
    batch = (await host(sim, Batch)).entity(Batch, 1).within(5)
    await batch.post(Batch.process, 50)
    for use in USES:
        with pytest.raises((NodeDown, NoSuchActor), match="no state yet"):
            await use(batch)
    await sim.skip(50)
    await calls_with_key(batch)


@pytest.mark.parametrize("is_parked", [False, True])
@pytest.mark.parametrize("method", [Batch.process, Batch.delegate, Batch.spread])
@once
async def test_a_request_does_not_wait_for_a_long_wait(
    sim, monkeypatch, method, is_parked
):
    monkeypatch.setattr(Batch, "idle", 2 if is_parked else 600)
    batch = (await host(sim, Batch)).entity(Batch, 1).within(2)
    await batch.post(method, 3600)
    await trio.sleep(65)
    [(state,)] = sim.store(STORE).execute("select state from ck_task where key = '1'")
    assert (state == "parked") == is_parked
    for use in reversed(USES):
        with pytest.raises(NoSuchEntity):
            await use(batch)


@once
async def test_a_request_waits_for_a_new_child_and_for_a_step_beside_a_sleep(sim):
    node = await host(sim, Batch)
    for key, method in enumerate([Batch.delegate, Batch.hurry]):
        await (batch := node.entity(Batch, key)).post(method, 8)
        await calls(batch)


async def test_a_request_waits_for_a_post_from_sql(store_url):
    url, _, prefix = store_url.partition("&prefix=")
    engine = "postgresql" if prefix else "sqlite"
    library = next(one for one in LIBRARIES.values() if one.engine == engine)

    async def post(key):
        async with library.open(url, False) as app, app.begin():
            await app.post(Batch, key, Batch.submit, 0, prefix=prefix or "ck_")

    async with node_with(store_url, entities=[Batch]) as node:
        for key, use in enumerate(USES):
            with pytest.raises(NoSuchEntity):
                await use(node.entity(Batch, key))
            await run_sync(library.run, post(key))
            await use(node.entity(Batch, key))
