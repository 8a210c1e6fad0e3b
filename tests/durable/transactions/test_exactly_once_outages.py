"""`ExactlyOnce` in an outage that its own SQL causes."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the libraries run on it
import gc
import os
import threading
from contextlib import asynccontextmanager, chdir
from functools import partial
from pathlib import Path

import pytest
import trio

from clusterkit import Config, DurableEntity, TaskRun, aio, call, create_cluster, task
from clusterkit.errors import StepFailed
from clusterkit.sagas.steps.step_try import current_try
from tests.durable.transactions.shops import SHORT, Failed, Receipt, with_each
from tests.promises import Promise

OPTIONS = {"host": "127.0.0.1", "port": 0, "cookie": "x"}


@asynccontextmanager
async def one_try(url, step, on_restart=lambda: None):
    """Run `step(id)` with one try. Yield a call that commits, and a future of its outcome."""
    outcome = asyncio.get_running_loop().create_future()

    class Single(aio.DurableEntity[int], kind="single"):
        def init(self) -> None:
            if self.work.running:
                on_restart()

        @call
        async def begin(self) -> None:
            await self.work.start()

        @call
        def add(self) -> None:
            self.state += 1

        async def take(self) -> Receipt:
            return await step(self.message_id)

        @task(durable=True)
        async def work(self, run: TaskRun) -> None:
            try:
                outcome.set_result(await run.step("take", self.take, tries=1))
            except StepFailed as error:
                outcome.set_result(str(error))

    config = Config(store_timeout=3)  # it also limits the start on a busy machine
    options = {"store": url, "config": config, "entities": [Single], **OPTIONS}
    async with asyncio.timeout(30), aio.create_cluster("a", **options) as node:
        entity = node.entity(Single, "a")
        await entity.call(Single.begin)
        yield partial(entity.call, Single.add), outcome


@with_each(SHORT)
async def test_a_step_ends_although_its_sql_holds_up_the_store(shop):
    began, may_end = threading.Event(), threading.Event()

    def hold(_):
        began.set()
        assert may_end.wait(30)

    is_async = shop.library.startswith("async")
    selling = shop.selling(
        (lambda db: asyncio.to_thread(hold, db)) if is_async else hold
    )
    async with (
        shop.open() as once,
        one_try(shop.url, lambda id_: once(id_, selling), may_end.set) as (add, end),
    ):
        await asyncio.to_thread(began.wait, 30)
        await add()  # its commit fails, which cancels the step
        assert await end == Receipt("sold")
    assert (shop.stock, shop.runs) == (9, 1)


@with_each(SHORT)
async def test_an_error_after_the_end_of_the_entity_counts_as_a_try(shop):
    began, may_end, unhandled = threading.Event(), threading.Event(), []
    asyncio.get_running_loop().set_exception_handler(lambda _, c: unhandled.append(c))

    def hold(_):
        began.set()
        assert may_end.wait(30)
        raise Failed("too late")

    is_async = shop.library.startswith("async")
    selling = shop.selling(
        (lambda db: asyncio.to_thread(hold, db)) if is_async else hold
    )
    async with (
        shop.open() as once,
        one_try(shop.url, lambda id_: once(id_, selling), may_end.set) as (add, end),
    ):
        await asyncio.to_thread(began.wait, 30)
        await add()
        assert "Failed: too late" in await end
    gc.collect()
    assert (shop.stock, shop.runs, unhandled) == (10, 1, [])


@pytest.fixture
def short_overtime(monkeypatch):
    monkeypatch.setattr("clusterkit.aio.exactly_once.MAX_OVERTIME", 0.1)


@pytest.mark.usefixtures("short_overtime")
@with_each(["async-maker-aiosqlite"])
async def test_a_function_that_outlives_its_step_times_out(shop):
    began = asyncio.Event()

    async def hang(_):
        began.set()
        await asyncio.Event().wait()

    async with (
        shop.open() as once,
        one_try(shop.url, lambda id_: once(id_, shop.selling(hang))) as (add, end),
    ):
        await began.wait()
        await add()
        assert "TimeoutError" in await end
    assert (shop.stock, shop.runs) == (10, 1)


@with_each(["engine-pysqlite"])
async def test_a_step_ends_although_its_timeout_cannot_be_stored(shop):
    loop, may_end, limits = asyncio.get_running_loop(), threading.Event(), []

    def hold(_):
        if not may_end.is_set():
            loop.call_soon_threadsafe(limits[0].reschedule, 0)
        assert may_end.wait(30)

    async def step(id_):
        async with asyncio.timeout(None) as limit:
            limits.append(limit)
            return await once(id_, shop.selling(hold))

    async with shop.open() as once, one_try(shop.url, step, may_end.set) as (_, end):
        assert await end == Receipt("sold")
    assert (shop.stock, shop.runs) == (9, 1)


@Promise("sql-commits-once")
@with_each(["engine-pysqlite"])
async def test_a_step_whose_timeout_is_stored_has_no_effect(shop):
    from sqlalchemy import event

    loop, steps = asyncio.get_running_loop(), []
    may_begin, began = threading.Event(), threading.Event()

    def delay(_):
        loop.call_soon_threadsafe(steps[0].reschedule, 0)
        assert may_begin.wait(30)

    def hold(_):
        began.set()
        while not steps[1].is_cut_by_outage:
            assert loop.is_running()
            threading.Event().wait(0.005)

    async def step(id_):
        async with asyncio.timeout(None) as limit:
            steps.extend([limit, current_try()])
            return await once(id_, shop.selling(hold))

    async with shop.open() as once:
        event.listen(shop.db, "begin", delay, once=True)
        async with one_try(shop.url, step) as (add, end):
            assert "TimeoutError" in await end
            may_begin.set()
            await asyncio.to_thread(began.wait, 30)
            await add()
    assert (shop.stock, shop.runs) == (10, 1)


@with_each(["engine-pysqlite"])
async def test_a_relative_store_is_recognised_in_another_directory(shop):
    file, began, may_end = Path(shop.url), threading.Event(), threading.Event()

    def hold(_):
        began.set()
        assert may_end.wait(30)

    async def step(id_):
        os.chdir("..")
        return await once(id_, shop.selling(hold))

    with chdir(file.parent):
        async with (
            shop.open() as once,
            one_try(file.name, step, may_end.set) as (add, end),
        ):
            await asyncio.to_thread(began.wait, 30)
            await add()
            assert await end == Receipt("sold")
    assert (shop.stock, shop.runs) == (9, 1)


@with_each(["async-maker-aiosqlite"])
async def test_an_error_does_not_swallow_a_cancellation_at_the_end(shop):
    async def step(id_):
        def fail(_):
            asyncio.current_task().add_done_callback(lambda _: use.cancel())
            raise Failed

        use = asyncio.create_task(once(id_, shop.selling(fail)))
        await asyncio.wait([use])
        return Receipt("cancelled" if use.cancelled() else repr(use.exception()))

    async with shop.open() as once, one_try(shop.url, step) as (_, end):
        assert await end == Receipt("cancelled")
    assert shop.stock == 10


@pytest.mark.parametrize("shop", ["engine-pysqlite"], indirect=True)
async def test_a_step_on_trio_uses_it_in_another_thread(shop):
    send, outcomes = trio.open_memory_channel(1)

    class OnTrio(DurableEntity[int], kind="on-trio"):
        @call
        async def begin(self) -> None:
            await self.work.start()

        async def take(self) -> Receipt:
            return await aio.run(once, self.message_id, shop.selling())

        @task(durable=True)
        async def work(self, run: TaskRun) -> None:
            try:
                send.send_nowait(await run.step("take", self.take, tries=1))
            except StepFailed as error:
                send.send_nowait(error)

    async with (
        shop.open() as once,
        create_cluster("a", store=shop.url, entities=[OnTrio], **OPTIONS) as node,
    ):
        await node.entity(OnTrio, "a").call(OnTrio.begin)
        assert await outcomes.receive() == Receipt("sold")
    assert shop.stock == 9
