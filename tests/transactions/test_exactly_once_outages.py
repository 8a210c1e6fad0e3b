"""`ExactlyOnce` in an outage that its own SQL causes."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the libraries run on it
import threading

import pytest

from clusterkit import Config, TaskRun, aio, call, task
from tests.transactions.test_exactly_once import (
    SHORT,
    shop,  # noqa: F401 - a fixture
    with_each,
)


@pytest.mark.long
@with_each(SHORT)
async def test_a_step_ends_although_its_sql_holds_up_the_store(shop):  # noqa: F811
    began, may_end, ended = threading.Event(), threading.Event(), asyncio.Event()

    def hold(_):
        began.set()
        assert may_end.wait(30)

    is_async = shop.library.startswith("async")
    selling = shop.selling(
        (lambda db: asyncio.to_thread(hold, db)) if is_async else hold
    )

    class Slow(aio.DurableEntity[int], kind="slow"):
        @call
        async def begin(self) -> None:
            await self.work.start()

        @call
        def add(self) -> None:
            self.state += 1

        async def take(self) -> None:
            try:
                await once(self.message_id, selling)
            finally:  # the failed commit of `add` has cancelled the step
                may_end.set()

        @task(durable=True)
        async def work(self, run: TaskRun) -> None:
            await run.step("take", self.take)
            ended.set()

    options = {"host": "127.0.0.1", "port": 0, "cookie": "x", "entities": [Slow]}
    config = Config(store_timeout=3)  # it also limits the start on a busy machine
    async with (
        asyncio.timeout(30),
        shop.open() as once,
        aio.create_cluster("a", store=shop.url, config=config, **options) as node,
    ):
        slow = node.entity(Slow, "a")
        await slow.call(Slow.begin)
        await asyncio.to_thread(began.wait, 30)
        adding = asyncio.create_task(slow.call(Slow.add))
        await ended.wait()
        await adding
    assert (shop.stock, shop.runs) == (9, 1)
