"""What the tests of starting hosts share."""

import trio

from clusterkit import StatefulEntity, call, cast
from clusterkit.store.state.host_rows import read_hosts
from tests.durable.roster.rules import PODS

PLANS = {
    "pods at new addresses": PODS,
    "a slow first host": {"at": (0, 0.3), "init": (9, 7)},
    "after a killed container": {"at": (0, 0, 0), "init": (0, 0, 0), "old": 1},
    "a scale-up": {"at": (0, 0, 0), "init": (0, 0, 0), "has_survivor": True},
}


class Poll(StatefulEntity[int], kind="poll"):
    @call
    def vote(self, votes: int = 1) -> int:
        self.state += votes
        return self.state

    @cast
    async def think(self, seconds: float) -> None:
        await trio.sleep(seconds)


async def together(names, function):
    results = {}

    async def run(name):
        results[name] = await function(name)

    async with trio.open_nursery() as nursery:
        for name in names:
            nursery.start_soon(run, name)
    return results


async def until_rows(node, condition):
    """Wait for a condition on the listed hosts by name."""
    with trio.fail_after(60):
        while True:
            rows = await node.store.database().transact(read_hosts)
            if condition({listed.row.name: listed for listed in rows.values()}):
                return
            await trio.sleep(0.05)
