"""Runs Python with the package of a given release."""

import sys

import trio

from tests.durable.hosts import environment


async def python(package, folder, *words):
    command, env = [sys.executable, *words], environment(package)
    return await trio.run_process(
        command, env=env, cwd=folder, capture_stdout=True, check=False
    )
