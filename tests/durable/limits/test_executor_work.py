"""On a real node, a cancelled try keeps its slot, and its retry waits, while its thread works."""

import asyncio  # noqa: TID251
import sys
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from multiprocessing import get_context

import anyio
import pytest
import trio
import uvloop
from starlette.concurrency import run_in_threadpool

from clusterkit import Config, Limit, RetryAfter, StepFailed, aio, create_cluster
from clusterkit.sagas.steps.thread_waits import ThreadWaits
from tests.durable.tasks.sagas import Saga
from tests.promises import Promise

ONE = Limit("one", concurrency=1)


def work(flag):
    flag.touch()
    while flag.exists():
        time.sleep(0.01)  # noqa: TID251


async def until(condition):
    while not condition():
        await asyncio.sleep(0.01)


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize(
    ("run_loop", "pool"),
    [
        (asyncio.run, None),
        (uvloop.run, None),
        (asyncio.run, ThreadPoolExecutor),
        (uvloop.run, partial(ProcessPoolExecutor, mp_context=get_context("spawn"))),
    ],
    ids=["to_thread", "uvloop", "threads", "processes"],
)
def test_the_next_step_waits_for_the_job(run_loop, pool, tmp_path):
    async def act(key: str) -> bool:
        if key == "first" and executor is None:
            await asyncio.to_thread(work, flag)
        elif key == "first":
            await asyncio.get_running_loop().run_in_executor(executor, work, flag)
        return flag.exists()

    async def script(entity, run):
        slots[entity.key] = run.steps.tries.slots
        return await run.step("s", act, entity.key, limit=ONE)

    def next_one_waits():
        return "waiting" in repr(slots.get("next"))

    async def main():
        options = {
            "store": tmp_path / "app.db",
            "config": Config(store_timeout=60, call_timeout=60),
        }
        async with aio.create_cluster(
            "a", port=0, cookie="test", entities=[saga.cls], **options
        ) as saga.node:
            try:
                await saga.call("begin", key="first")
                await until(flag.exists)
                await saga.call("cancel", key="first")
                await until(lambda: saga.ends)
                await saga.call("begin", key="next")
                await until(lambda: next_one_waits() or saga.ends[1:])
            finally:
                flag.unlink(missing_ok=True)
            await until(lambda: saga.ends[1:])
        assert "run_in_executor" not in vars(asyncio.get_running_loop())

    saga, flag, slots = Saga(script, "asyncio", is_saga=True), tmp_path / "flag", {}
    executor = pool and pool(1)
    try:
        run_loop(asyncio.wait_for(main(), 100))
    finally:
        if executor is not None:
            executor.shutdown()
    assert [(run.outcome, run.result) for run in saga.ends] == [
        ("cancelled", None),
        ("done", False),
    ]


async def shielded(job, flag):
    inner = asyncio.create_task(job)
    await until(flag.exists)
    await asyncio.wait_for(asyncio.shield(inner), 0.01)


async def beside_a_failure(job, flag):
    async def fail():
        await until(flag.exists)
        raise OSError

    await asyncio.gather(job, fail())


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize("leave", [shielded, beside_a_failure])
def test_a_job_that_nothing_has_cancelled_keeps_the_slot(leave, tmp_path):
    async def act() -> None:
        await leave(asyncio.to_thread(work, flag), flag)

    def overlaps() -> bool:
        return flag.exists()

    async def script(_, run):
        with pytest.raises(StepFailed):
            await run.step("first", act, limit=ONE, tries=1)
        slots.append(run.steps.tries.slots)
        return await run.step("next", overlaps, limit=ONE)

    async def main():
        async with aio.create_cluster(
            "a", port=0, cookie="test", entities=[saga.cls], store=tmp_path / "app.db"
        ) as saga.node:
            try:
                await saga.call("begin")
                await until(lambda: "waiting" in repr(slots) or saga.ends)
            finally:
                flag.unlink(missing_ok=True)
            await until(lambda: saga.ends)

    saga, flag, slots = Saga(script, "asyncio", is_saga=True), tmp_path / "flag", []
    asyncio.run(asyncio.wait_for(main(), 100))
    assert [run.result for run in saga.ends] == [False]


THREADS = {
    "starlette": ("asyncio", run_in_threadpool),
    "anyio": ("asyncio", partial(anyio.to_thread.run_sync, abandon_on_cancel=True)),
    "anyio, trio": ("trio", partial(anyio.to_thread.run_sync, abandon_on_cancel=True)),
    "trio": ("trio", partial(trio.to_thread.run_sync, abandon_on_cancel=True)),
}


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize(("library", "in_thread"), THREADS.values(), ids=THREADS)
def test_the_thread_of_any_library_keeps_the_slot(library, in_thread, tmp_path):
    async def act(key: str) -> bool:
        if key == "first":
            await in_thread(work, flag)
        return flag.exists()

    async def script(entity, run):
        slots[entity.key] = run.steps.tries.slots
        return await run.step("s", act, entity.key, limit=ONE)

    async def reach(condition):
        while not condition():
            await anyio.sleep(0.01)

    async def main():
        create = create_cluster if library == "trio" else aio.create_cluster
        config = Config(store_timeout=60, call_timeout=60)
        options = {
            "entities": [saga.cls],
            "store": tmp_path / "app.db",
            "config": config,
        }
        async with create("a", port=0, cookie="test", **options) as saga.node:
            try:
                await saga.call("begin", key="first")
                await reach(flag.exists)
                await saga.call("cancel", key="first")
                await reach(lambda: saga.ends)
                await saga.call("begin", key="next")
                await reach(
                    lambda: "waiting" in repr(slots.get("next")) or saga.ends[1:]
                )
            finally:
                flag.unlink(missing_ok=True)
            await reach(lambda: saga.ends[1:])

    saga, flag, slots = Saga(script, library, is_saga=True), tmp_path / "flag", {}
    anyio.run(main, backend=library)
    assert [run.result for run in saga.ends] == [None, False]


def interrupt():
    raise KeyboardInterrupt


@pytest.mark.parametrize(
    ("run_loop", "job", "limit"),
    [(asyncio.run, sys.exit, ONE), (uvloop.run, interrupt, None)],
)
def test_the_exit_of_a_worker_is_a_failed_try(run_loop, job, limit, tmp_path):
    async def act() -> int:
        return await asyncio.get_running_loop().run_in_executor(pool, next(jobs, int))

    async def main():
        async with aio.create_cluster(
            "a",
            port=0,
            cookie="test",
            entities=[saga.cls],
            store=tmp_path / "app.db",
            config=Config(store_timeout=60, call_timeout=60),
        ) as saga.node:
            await saga.call("begin")
            await until(lambda: saga.ends)

    jobs = iter([job])
    saga = Saga(lambda _, run: run.step("s", act, limit=limit), "asyncio", is_saga=True)
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        run_loop(asyncio.wait_for(main(), 100))
    assert [(run.outcome, run.result) for run in saga.ends] == [("done", 0)]


@Promise("steps-wait-for-cancelled-try")
@pytest.mark.parametrize(
    ("library", "in_thread"), [("asyncio", asyncio.to_thread), THREADS["trio"]]
)
def test_a_retry_waits_for_the_thread_of_the_last_try(
    library, in_thread, tmp_path, monkeypatch
):
    async def act() -> bool:
        if runs[0].try_number == 1:
            async with anyio.create_task_group() as group:
                group.start_soon(in_thread, work, flag)
                await reach(flag.exists)
                raise RetryAfter(0)
        return flag.exists()

    async def script(_, run):
        runs.append(run)
        return await run.step("s", act, timeout=60)

    async def reach(condition):
        while not condition():
            await anyio.sleep(0.01)

    async def main():
        create = create_cluster if library == "trio" else aio.create_cluster
        config = Config(store_timeout=60, call_timeout=60)
        options = {"entities": [saga.cls], "store": tmp_path / "db", "config": config}
        async with create("a", port=0, cookie="test", **options) as saga.node:
            try:
                await saga.call("begin")
                await reach(flag.exists)
                await reach(lambda: saga.ends or waits)
            finally:
                flag.unlink(missing_ok=True)
            await reach(lambda: saga.ends)

    saga, flag, runs = Saga(script, library, is_saga=True), tmp_path / "flag", []
    waits, wait = [], ThreadWaits.wait
    monkeypatch.setattr(ThreadWaits, "wait", lambda *a: waits.append(a) or wait(*a))
    anyio.run(main, backend=library)
    assert [run.result for run in saga.ends] == [False]
