"""Overload between real processes.

This file is also their program:

    python test_real_refusals.py host FOLDER
    python test_real_refusals.py asyncio|threads ADDRESS
"""

import asyncio
import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from clusterkit import aio, blocking, call
from clusterkit.errors import CallTimeout

ROOT = Path(__file__).parents[3]
COST, TIMEOUT, CALLS = 0.05, 0.5, 100


class Worker(aio.GenServer):
    def init(self):
        self.numbers = []

    @call
    def work(self, number):
        self.numbers.append(number)
        time.sleep(COST)  # it holds the loop

    @call
    def ran(self):
        return self.numbers


class Stock(aio.DurableEntity[list[int]], kind="stock"):
    @call
    async def work(self, number):
        self.state.append(number)
        await asyncio.sleep(COST)

    @call
    def ran(self):
        return self.state


def targets(client):
    yield Worker, client.ref(Worker, "worker", at="host")
    yield Stock, client.entity(Stock, "tea")


async def host(folder):
    options = {
        "actors": {"worker": Worker},
        "entities": [Stock],
        "store": f"{folder}/db",
    }
    async with aio.create_cluster("host", port=0, cookie="t", **options) as node:
        print(node.address, flush=True)  # noqa: T201
        await asyncio.to_thread(sys.stdin.read)


async def from_asyncio(address):
    async def one(cls, ref, number):
        try:
            await ref.within(TIMEOUT).call(cls.work, number)
        except CallTimeout as error:
            return error.outcome, str(error)
        return "answered", ""

    results = []
    async with aio.create_client("web", nodes=[address], cookie="t") as client:
        for cls, ref in targets(client):
            await ref.within(30).call(cls.ran)
            calls = []
            for number in range(CALLS):
                calls.append(asyncio.create_task(one(cls, ref, number)))
                await asyncio.sleep(COST / 4)
            ends = await asyncio.gather(*calls)
            results.append([ends, await ref.within(30).call(cls.ran)])
    return results


def from_threads(address):
    def one(cls, ref, number):
        try:
            ref.within(TIMEOUT).call(cls.work, number)
        except CallTimeout as error:
            return error.outcome, str(error)
        return "answered", ""

    results = []
    with blocking.create_client("web", nodes=[address], cookie="t") as client:
        for cls, ref in targets(client):
            ref.within(30).call(cls.ran)
            with ThreadPoolExecutor(CALLS) as threads:
                calls = []
                for number in range(CALLS):
                    calls.append(threads.submit(one, cls, ref, number))
                    time.sleep(COST / 4)
            ran = sorted(ref.within(30).call(cls.ran))  # threads have no order
            results.append([[made.result() for made in calls], ran])
    return results


@contextmanager
def program(*arguments):
    env = {**os.environ, "PYTHONPATH": str(ROOT)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(
        [sys.executable, __file__, *arguments], env=env, **pipes
    ) as run:
        try:
            yield run.stdout.readline().strip()
        finally:
            run.kill()


@pytest.mark.parametrize("front", ["asyncio", "threads"])
def test_calls_keep_their_order_and_no_refused_one_runs(tmp_path, front):
    with (
        program("host", tmp_path) as address,
        program(front, address) as output,
    ):
        results = json.loads(output)
    seen = set()
    for ends, ran in results:
        refused = {n for n, (_, text) in enumerate(ends) if "overloaded" in text}
        answered = {n for n, (outcome, _) in enumerate(ends) if outcome == "answered"}
        assert ran == sorted(set(ran))
        assert answered <= set(ran) - refused
        assert not refused & set(ran)
        seen |= {ends[number][0] for number in refused}
    assert seen == {"not run"}


if __name__ == "__main__":
    role, where = sys.argv[1:]
    if role == "host":
        asyncio.run(host(where))
    elif role == "asyncio":
        print(json.dumps(asyncio.run(from_asyncio(where))))  # noqa: T201
    else:
        print(json.dumps(from_threads(where)))  # noqa: T201
