"""Leader election: one master at a time hands out orders.

The three nodes run in one process here; normally each has its own.
"""

from __future__ import annotations

from contextlib import AsyncExitStack

import trio

from clusterkit import ChannelMessage, ClusterNode, create_cluster
from clusterkit.events import Promotion


async def work(node: ClusterNode) -> None:
    """Send an order each time this node becomes master."""
    async with node.events(Promotion) as events:
        node.masters.stand(weight=len(node.name))  # the longest name wins
        async for event in events:
            if isinstance(event, Promotion):
                print(f"{node.name} is the master now")
                order = f"order of {node.name}"
                await node.channels.send("orders", order, epoch=event.epoch)


async def main() -> None:
    async with AsyncExitStack() as stack:
        nodes: list[ClusterNode] = []
        for name in ("a", "bb", "ccc"):
            cluster = create_cluster(name, port=0, cookie="monster")
            node = await stack.enter_async_context(cluster)
            if nodes:
                await node.meet(nodes[0].address)
            nodes.append(node)
        first, second, third = nodes

        taken, orders = trio.open_memory_channel[ChannelMessage](100)
        first.channels.join("orders", taken.send)
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(work, node)
            print("taken:", (await orders.receive()).value)
            old = third.masters.epoch
            assert old is not None
            third.masters.demote(permanent=True)  # a crash does the same, slower
            print("taken:", (await orders.receive()).value)
            print("the epoch of ccc is over:", not second.masters.accepts(old))
            nursery.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(main)
