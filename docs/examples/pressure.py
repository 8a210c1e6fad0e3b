"""Backpressure: three policies for the full mailbox of a slow actor."""

from __future__ import annotations

import trio

from clusterkit import Config, GenServer, cast, create_cluster
from clusterkit.errors import MailboxFull
from clusterkit.events import Busy, Dropped


class Slow(GenServer):
    """Handles one number after the other, slowly."""

    mailbox = 100

    def __init__(self) -> None:
        self.seen: list[int] = []

    @cast
    async def put(self, number: int) -> None:
        await trio.sleep(0.0001)
        self.seen.append(number)


class Orders(Slow):
    """Every order counts, so senders wait."""

    mailbox_policy = "wait"  # the default


class Thumbnails(Slow):
    """Senders get an error at once, and try again later."""

    mailbox_policy = "raise"


class Temperature(Slow):
    """Only the newest values matter."""

    mailbox_policy = "drop_oldest"


async def main() -> None:
    config = Config(refused_interval=0.1)
    async with (
        create_cluster("foo", port=0, cookie="monster", config=config) as node,
        node.events(Busy) as refusals,
        node.events(Dropped) as drops,
    ):
        orders = await node.start("orders", Orders)
        for number in range(1000):
            await orders.cast(Orders.put, number)
        print("orders: all 1000 are sent")

        thumbnails = await node.start("thumbnails", Thumbnails)
        node.pause("thumbnails")  # it handles nothing until `resume`
        later = []
        for number in range(250):
            try:
                await thumbnails.cast(Thumbnails.put, number)
            except MailboxFull:
                later.append(number)
        print("thumbnails:", len(later), "are put off")
        print(await anext(refusals))

        temperature = await node.start("temperature", Temperature)
        node.pause("temperature")
        for number in range(1000):
            await temperature.cast(Temperature.put, number)
        print(await anext(drops))

        statistics = node.statistics()
        print("busy:", statistics.busy, "dropped:", statistics.dropped)
        node.resume("thumbnails")
        node.resume("temperature")


if __name__ == "__main__":
    trio.run(main)
