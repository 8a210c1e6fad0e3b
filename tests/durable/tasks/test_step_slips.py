"""Ordinary slips in a step get an error or a log line, and never make a host hang or spin."""

import asyncio  # noqa: TID251
from collections import Counter
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing import get_context

import anyio
import pytest
import trio
from pydantic import BaseModel

import clusterkit
from clusterkit import Limit, Rejected, TaskRun, Undo, aio, call, saga
from clusterkit.entities import failures
from clusterkit.errors import RemoteFault
from clusterkit.testing import simulated
from tests.fronts.aio.running import HERE, on_asyncio
from tests.waiting import TIMEOUT

once = simulated(seeds=[0])


class EndOfFile(StopIteration):
    pass


def raise_it(error):
    raise error


async def in_thread(function, *args):
    return await asyncio.to_thread(function, *args)


async def in_pool(function, *args):
    with ThreadPoolExecutor(1) as pool:
        return await asyncio.wrap_future(pool.submit(function, *args))


async def in_process(function, *args):
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        return await asyncio.get_running_loop().run_in_executor(pool, function, *args)


@pytest.mark.parametrize(
    ("run_it", "work"),
    [
        (in_thread, (next, iter(()))),
        (in_thread, (raise_it, EndOfFile("no result"))),
        (in_pool, (next, iter(()))),
        (in_process, (next, iter(()))),
    ],
    ids=["thread", "subclass", "pool", "process"],
)
@on_asyncio
async def test_a_stop_iteration_in_a_thread_or_process_is_an_error(
    sqlite_url, monkeypatch, run_it, work
):
    monkeypatch.setattr(failures, "retry_pause", lambda *_: 0)
    tries, one_slot = Counter(), Limit("imports", per_host=1)

    class Upload(aio.DurableEntity[None], kind="upload"):
        @saga(public=True)
        async def read(self, run: TaskRun, is_limited: bool) -> str:
            limit = one_slot if is_limited else None
            return await run.step("header", self.header, limit=limit)

        @call
        async def header(self) -> str:
            tries[self.key] += 1
            return await run_it(*work) if tries[self.key] == 1 else "item,cents"

    async with aio.create_cluster(
        "a", **HERE, entities=[Upload], store=sqlite_url
    ) as node:
        with pytest.raises(RemoteFault, match=r"RuntimeError.*StopIteration"):
            await node.entity(Upload, "call").within(TIMEOUT).call(Upload.header)
        for is_limited in False, True:
            upload = node.entity(Upload, str(is_limited)).within(TIMEOUT)
            await upload.post(Upload.read, is_limited)
            assert await upload.result(Upload.read) == "item,cents"


@on_asyncio
async def test_a_cancelled_branch_of_anyio_sleeps_until_its_try_ends(sqlite_url):
    cancels, voided, has_begun = {}, [], asyncio.Event()

    class Trip(aio.DurableEntity[None], kind="trip"):
        @saga(public=True, undo=True)
        async def book(self, run: TaskRun) -> None:
            async def branch(part):
                try:
                    await run.step(part, self.reserve, part, undo=self.void)
                finally:
                    cancels[part] = asyncio.current_task().cancelling()

            async with anyio.create_task_group() as group:
                for part in "seat", "hotel":
                    group.start_soon(branch, part)

        async def reserve(self, part: str) -> None:
            if part == "seat":
                await has_begun.wait()
                raise Rejected("the flight is full")
            has_begun.set()
            while "seat" not in cancels:
                await asyncio.sleep(0.001)
            for _ in range(200):  # anyio would cancel again in each pass of the loop
                await asyncio.sleep(0)

        async def void(self, reserved: Undo[None], part: str) -> None:
            voided.append(part)

    async with aio.create_cluster(
        "a", **HERE, entities=[Trip], store=sqlite_url
    ) as node:
        await (trip := node.entity(Trip, "1").within(TIMEOUT)).post(Trip.book)
        with pytest.raises(Rejected, match="the flight is full"):
            await trip.result(Trip.book)
    assert voided == ["hotel"]
    assert 0 < cancels["hotel"] < 20


@pytest.mark.parametrize("annotation", [BaseModel, list[BaseModel] | None])
@once
async def test_a_step_that_returns_any_model_is_told_to_name_one(
    sim, caplog, annotation
):
    async def quote():
        raise AssertionError("a step must not run if its result cannot be stored")

    quote.__annotations__["return"] = annotation

    class Offer(clusterkit.DurableEntity[None], kind="offer"):
        @saga(public=True)
        async def make(self, run: TaskRun) -> None:
            await run.step("quote", quote)

    await (await sim.entity(Offer, "1")).post(Offer.make)
    await trio.sleep(1)
    assert caplog.messages[0].startswith("task_stuck ")
    assert "name the model's own class" in caplog.messages[0]
