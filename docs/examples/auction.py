"""An auction without a database. Its lots survive if the hosts restart one at a time.

- A `Lot` is an entity with a typed state, and a repeating timer that closes it.
- A `Screen` is an actor on one node, and subscribes to the prices of all lots.
- A `Bidder` is an entity, and so cannot subscribe. It follows a lot through a `Topic`.

`auction_deploy.py` tests it. If a host is killed, the entities on that host start empty.
"""

import asyncio
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial

from clusterkit import Rejected, aio, call, cast, now

HOUR = 3600


@dataclass
class Bid:
    bidder: str
    euros: int


@dataclass
class Sale:
    best: Bid | None = None
    closes: datetime | None = None
    is_closed: bool = False


class Lot(aio.StatefulEntity[Sale], kind="lot"):
    idle = HOUR  # the lot stops after an hour without a message; ticks do not count

    async def init(self) -> None:  # runs again after each move
        self.run_every(0.5, self.close_if_due)

    @call
    async def bid(self, bid: Bid) -> None:
        if self.state.is_closed:
            raise Rejected("the lot is closed")
        if self.state.best and bid.euros <= self.state.best.euros:
            raise Rejected(f"the best bid is {self.state.best.euros}")
        self.state.best = bid
        await self.node.channels.send(f"prices.{self.key}", bid)

    @call
    def close_in(self, seconds: float) -> None:
        self.state.closes = now() + timedelta(seconds=seconds)

    async def close_if_due(self) -> None:
        sale = self.state
        if not sale.is_closed and sale.closes and now() >= sale.closes:
            sale.is_closed, best = True, sale.best
            result = f"goes to {best.bidder} for {best.euros}" if best else "is unsold"
            topic = self.node.entity(Topic, self.key)
            await topic.cast(Topic.publish, f"the {self.key} {result}")


class Screen(aio.GenServer):
    async def init(self) -> None:
        self.latest: dict[str, int] = {}
        await self.node.channels.subscribe("prices.*", self.changed)

    @cast
    def changed(self, bid: Bid, channel: str) -> None:
        self.latest[channel.removeprefix("prices.")] = bid.euros

    @call
    def prices(self) -> dict[str, int]:
        return self.latest


class Topic(aio.StatefulEntity[set[str]], kind="topic"):
    """The keys of the bidders who follow one lot."""

    idle = 2 * HOUR  # without a store, an entity that stops loses its state

    @call
    def follow(self, bidder: str) -> None:
        self.state.add(bidder)

    @cast
    async def publish(self, text: str) -> None:
        for key in sorted(self.state):
            await self.node.entity(Bidder, key).cast(Bidder.notify, text)


class Bidder(aio.StatefulEntity[list[str]], kind="bidder"):
    idle = HOUR

    @cast
    def notify(self, text: str) -> None:
        self.state.append(text)

    @call(read_only=True)
    def news(self) -> list[str]:
        return self.state


ENTITIES = (Lot, Topic, Bidder)


async def main() -> None:
    host = partial(
        aio.create_cluster, port=0, cookie="monster", entities=ENTITIES, run_in="loop"
    )
    async with host("bar") as bar, host("foo", seeds=[bar.address]) as foo:
        screen = await foo.start("screen", Screen)
        for name in ("ann", "bob"):
            await foo.entity(Topic, "violin").call(Topic.follow, name)
        violin = foo.entity(Lot, "violin")
        await violin.call(Lot.bid, Bid("ann", 10))

        print("the violin is on", (await foo.owner("violin", kind="lot")).id)
        await bar.shutdown()
        print("the violin is on", (await foo.owner("violin", kind="lot")).id)
        try:
            await violin.call(Lot.bid, Bid("bob", 5))
        except Rejected as error:
            print("refused:", error)
        await violin.call(Lot.bid, Bid("bob", 12))
        await violin.call(Lot.close_in, 0.5)

        for name in ("ann", "bob"):
            while not (news := await foo.entity(Bidder, name).call(Bidder.news)):
                await asyncio.sleep(0.1)
            print(name, "reads:", *news)
        print("the screen shows", await screen.call(Screen.prices))


if __name__ == "__main__":
    asyncio.run(main())
