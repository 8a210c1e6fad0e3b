"""The handlers of channels share threads, but none waits for another."""

import threading
from contextvars import ContextVar

import trio

from clusterkit.blocking.shared_threads import run_in_shared_thread

number = ContextVar("number")


async def test_quick_jobs_share_a_thread_and_keep_their_contexts(monkeypatch):
    starts, seen, run_sync = [], [], trio.to_thread.run_sync

    async def counted(*args, **options):
        starts.append(args)
        await run_sync(*args, **options)

    async def run(own):
        number.set(own)
        await run_in_shared_thread(lambda: seen.append(number.get()))

    monkeypatch.setattr(trio.to_thread, "run_sync", counted)
    async with trio.open_nursery() as nursery:
        for own in range(30):
            nursery.start_soon(run, own)
    assert sorted(seen) == list(range(30))
    assert len(starts) < 30


async def test_jobs_that_block_run_at_once_and_hold_up_no_quick_one():
    barrier, released = threading.Barrier(5, timeout=30), threading.Event()

    def block():
        barrier.wait()
        assert released.wait(30)

    async def release():
        await run_in_shared_thread(trio.from_thread.run, trio.sleep, 0)
        released.set()

    async with trio.open_nursery() as nursery:
        for _ in range(5):
            nursery.start_soon(run_in_shared_thread, block)
        nursery.start_soon(release)
    assert not barrier.broken


async def test_a_job_fails_if_it_raises_or_gets_no_thread(monkeypatch):
    async def refuse(*args, **options):
        raise RuntimeError("can't start new thread")

    async def error_of(*job):
        try:
            await run_in_shared_thread(*job)
        except (RuntimeError, ValueError) as error:
            return type(error)

    with monkeypatch.context() as patch:
        patch.setattr(trio.to_thread, "run_sync", refuse)
        assert await error_of(int, "1") is RuntimeError
    assert await error_of(int, "one") is ValueError
    assert await error_of(int, "1") is None
