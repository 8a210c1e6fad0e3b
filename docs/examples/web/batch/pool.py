import asyncio
import os
from collections.abc import Callable
from concurrent.futures.process import BrokenProcessPool, ProcessPoolExecutor
from functools import cache
from multiprocessing import get_context, parent_process
from signal import SIG_IGN, SIGINT, signal
from threading import Thread
from typing import TypeVar

T = TypeVar("T")


async def in_process(function: Callable[..., T], *args: object) -> T:
    try:
        return await asyncio.get_running_loop().run_in_executor(pool(), function, *args)
    except BrokenProcessPool:
        pool.cache_clear()  # the step's next try gets a new pool
        raise


@cache
def pool() -> ProcessPoolExecutor:
    return ProcessPoolExecutor(2, get_context("spawn"), prepare_process)


def prepare_process() -> None:
    signal(SIGINT, SIG_IGN)  # so that running steps can finish after Ctrl-C
    Thread(target=exit_with_parent, daemon=True).start()


def exit_with_parent() -> None:
    if parent := parent_process():
        parent.join()
        os._exit(1)
