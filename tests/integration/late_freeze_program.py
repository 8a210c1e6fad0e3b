"""Imports freezegun while a node runs on trio. It prints each case that has worked."""

import sys

import trio

from clusterkit import GenServer, call, create_cluster
from clusterkit.errors import CallTimeout


class Slow(GenServer):
    @call(concurrent=True)
    async def nap(self, seconds: float) -> None:
        await trio.sleep(seconds)


async def use(node, case):
    slow = node.ref(Slow, "slow")
    await slow.within(60).call(Slow.nap, 0.01)
    try:
        await slow.within(0.01).call(Slow.nap, 600)
    except CallTimeout:
        print(case)


async def main():
    options = {"port": 0, "cookie": "monster", "actors": {"slow": Slow}}
    async with create_cluster("early", **options) as early:
        assert "freezegun" not in sys.modules
        from freezegun import freeze_time

        with freeze_time("2024-01-01"):
            await use(early, "frozen")
            async with create_cluster("late", **options) as late:
                await use(late, "beside")
            await use(early, "alone")
        await use(early, "thawed")


module = vars(trio._core._run)
before = module["perf_counter"]
trio.run(main)
assert module["perf_counter"] is before
