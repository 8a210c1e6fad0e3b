"""Locks, jobs and the store for asyncio tasks and for threads."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from contextvars import copy_context

import pytest

from clusterkit import aio, blocking
from clusterkit.aio.locks import AioJob, AioLock
from clusterkit.aio.store import AioStore, AioTable
from clusterkit.blocking.locks import BlockingJob, BlockingLock
from clusterkit.blocking.store import BlockingStore, BlockingTable
from clusterkit.errors import (
    ConfigError,
    JobFailed,
    LockHeld,
    LockLost,
    LockTimeout,
    Stale,
    WrongType,
)
from clusterkit.locks.jobs.registry import Job
from clusterkit.locks.lock import Lock
from clusterkit.store.table import Table
from tests.fronts.aio.running import (
    HERE,
    Gate,
    Store,
    in_thread,
    in_thread_and_loop,
    on_asyncio,
)
from tests.store.locks.holders import take
from tests.structure.public_names import offered

pytestmark = in_thread_and_loop


@in_thread
def test_the_fronts_have_the_same_names():
    assert offered(AioLock) == offered(BlockingLock) == offered(Lock)
    assert offered(AioJob) == offered(BlockingJob) == offered(Job)
    assert offered(AioTable) == offered(BlockingTable) == offered(Table)
    assert offered(AioStore) == offered(BlockingStore)


@on_asyncio
async def test_an_asyncio_task_holds_the_lock(sqlite_url):
    async with aio.create_cluster("a", store=sqlite_url, **HERE) as node:
        options = {"reentrant": True, "timeout": 0}
        for lock in (node.lock("x", **options), node.semaphore("x", size=1, **options)):
            async with lock as grant:
                assert await take(lock) == grant.token
                with pytest.raises(LockTimeout):
                    await asyncio.create_task(take(lock))
                assert [h.token for h in (await lock.status()).holders] == [grant.token]
        with pytest.raises(LockHeld):
            async with node.lock("x"):
                await take(node.lock("x"))
        with pytest.raises(TimeoutError, match="its own"):
            async with node.lock("x"):
                raise TimeoutError("its own")
        for n in range(40):  # a cancellation at any moment leaves no claim behind
            with suppress(TimeoutError):
                async with asyncio.timeout(n / 5000):
                    await take(node.lock("x", ttl=600))
        await take(node.lock("x"))


@in_thread
@on_asyncio
async def test_asyncio_cancels_the_block_while_the_node_is_held_up(sqlite_url):
    async with aio.create_cluster("a", store=sqlite_url, **HERE) as node:
        with Gate() as gate:
            held = await node.start("held", Store, gate)
            lock = node.lock("x", ttl=0.6, reentrant=True)
            with pytest.raises(LockLost, match="not renewed"):
                async with lock, lock:
                    await held.call(Store.hold)
        assert not asyncio.current_task().cancelling()
        await take(node.lock("x"))


@on_asyncio
async def test_the_end_of_the_node_cancels_an_asyncio_block(sqlite_url):
    inside = asyncio.Event()

    async def hold():
        async with node.lock("x", ttl=600):
            inside.set()
            await asyncio.Future()

    async with aio.create_cluster("a", store=sqlite_url, **HERE) as node:
        task = asyncio.create_task(hold())
        await inside.wait()
    with pytest.raises(LockLost, match="node has ended"):
        await task
    async with aio.create_cluster("a", store=sqlite_url, **HERE) as node:
        await take(node.lock("x", timeout=0))


@on_asyncio
async def test_a_job_runs_in_the_asyncio_loop(sqlite_url):
    attempts = asyncio.Queue()

    async def task(run):
        attempts.put_nowait(run.attempt)
        await asyncio.sleep(600 if run.attempt == 1 else 0)

    async with aio.create_cluster("a", store=sqlite_url, **HERE) as node:
        job = await node.once("job", task)
        assert await attempts.get() == 1
        await job.cancel()
        with pytest.raises(JobFailed, match="cancelled"):
            await job.wait()
        await (await node.once("job", task)).wait()
        assert attempts.get_nowait() == 2


@on_asyncio
async def test_the_store_on_asyncio(sqlite_url):
    async with aio.create_cluster("a", store=sqlite_url, **HERE) as node:
        version = await node.store.save("k", "a", 0, [1])
        assert await node.store.load("k", "a") == (version, [1])
        with pytest.raises(Stale):
            await node.store.save("k", "a", 0, 2)
        table = node.store.table("t")
        await asyncio.gather(*(table.update("n", lambda n: n + 1, 0) for _ in range(9)))
        await table.add("s", 1)
        assert [item async for item in table.items()] == [("n", 9), ("s", {1})]
        assert [key async for key in table] == ["n", "s"]


def token_of(lock):
    with lock as grant:
        return grant.token


def wait_for_loss(grant):
    while grant.remaining:
        threading.Event().wait(0.005)


@pytest.fixture
def node(sqlite_url):
    with blocking.create_cluster("a", store=sqlite_url, **HERE) as node:
        yield node


@in_thread
def test_a_thread_holds_the_lock(node):
    options = {"reentrant": True, "timeout": 0}
    with ThreadPoolExecutor(1) as pool:
        for lock in (node.lock("x", **options), node.semaphore("x", size=1, **options)):
            with lock as grant:
                assert token_of(lock) == grant.token
                assert isinstance(pool.submit(token_of, lock).exception(), LockTimeout)
            pool.submit(lock.__enter__).result()
            lock.__exit__(None, None, None)
            assert lock.status().holders == ()


def dependency(lock):
    """Hold a lock between two steps, as a dependency of FastAPI does."""
    with lock as grant:
        yield grant


@in_thread
@pytest.mark.parametrize("reentrant", [False, True])
def test_two_requests_in_one_thread_are_two_holders(node, reentrant):
    options = {"reentrant": reentrant, "timeout": 0}
    for lock in (node.lock("x", **options), node.semaphore("x", size=1, **options)):
        token_of(lock)  # the requests inherit a context that has held it
        first = dependency(lock)
        copy_context().run(next, first)
        with pytest.raises(LockTimeout):
            copy_context().run(token_of, lock)
        copy_context().run(next, first, None)
        assert lock.status().holders == ()


@in_thread
def test_a_context_made_inside_a_block_holds_the_lock_in_that_thread_only(node):
    lock = node.lock("x", reentrant=True, timeout=0)
    with lock as grant, ThreadPoolExecutor(1) as pool:
        assert copy_context().run(token_of, lock) == grant.token
        with pytest.raises(LockTimeout):
            pool.submit(copy_context().run, token_of, lock).result()


def with_stack(lock):
    with ExitStack() as stack:
        yield stack.enter_context(lock)


def with_wrapper(lock):
    with contextmanager(dependency)(lock) as grant:
        yield grant


@in_thread
def test_a_thread_leaves_a_block_that_its_generator_has_entered(node):
    semaphore = node.semaphore("x", size=2)
    with ThreadPoolExecutor(1) as pool:
        other = pool.submit(semaphore.__enter__).result()
        next(each.__enter__() for each in [semaphore])
        semaphore.__exit__(None, None, None)
        assert [holder.token for holder in semaphore.status().holders] == [other.token]
        pool.submit(semaphore.__exit__, None, None, None).result()


@in_thread
@pytest.mark.parametrize("hold", [dependency, with_stack, with_wrapper])
def test_a_request_gives_back_its_own_permit_in_any_thread(node, hold):
    semaphore = node.semaphore("x", size=2)
    requests = [hold(semaphore), hold(semaphore)]
    tokens = [copy_context().run(next, request).token for request in requests]
    with ThreadPoolExecutor(1) as pool:
        for request in requests:
            pool.submit(next, request, None).result()
            del tokens[0]
            assert [holder.token for holder in semaphore.status().holders] == tokens


@in_thread
def test_a_thread_is_told_at_the_end_of_its_block(node):
    with ThreadPoolExecutor(1) as pool, Gate() as gate:
        held = node.start("held", Store, gate)

        def work():
            with node.lock("x", ttl=0.6) as grant:
                pool.submit(held.call, Store.hold)
                wait_for_loss(grant)

        with pytest.raises(LockLost, match="not renewed"):
            work()
    token_of(node.lock("x"))


@in_thread
def test_a_job_in_a_thread_can_check(node):
    began, table = threading.Event(), node.store.table("t")

    def task(run):
        if run.attempt == 1:
            began.set()
            wait_for_loss(run)
        run.check()
        table.add("attempts", run.attempt)

    job = node.once("job", task)
    began.wait()
    job.cancel()
    node.once("job", task).wait()
    assert table.get("attempts") == {2}
    with pytest.raises(ConfigError, match="async"):
        node.once("other", take)


@in_thread
def test_the_store_in_a_thread(node):
    assert node.store.is_configured
    version = node.store.save("k", "a", 0, 1)
    assert node.store.load("k", "a") == (version, 1)
    table = node.store.table("t")
    table.set_field("h", "f", 1)
    with pytest.raises(WrongType):
        table.add("h", 1)
    assert "h" in table
    assert (list(table), list(table.values())) == (["h"], [{"f": 1}])


@in_thread
def test_naming_a_lock_or_table_does_not_start_the_node_of_a_process():
    node = blocking.process_node("lazy-locks", **HERE)
    lock, table = node.lock("x"), node.store.table("t")
    assert node._bridge._running is None
    try:
        for use in (lock.__enter__, table.count):
            with pytest.raises(ConfigError, match="no store"):
                use()
    finally:
        node.close()
