"""A ride dispatcher without a database: a pool, a singleton and a timer.

Any free worker plans a route, on another core. Each ride is an entity, whose offer expires
by a timer. One board counts the expired offers, and starts without a message.

A rolling restart fails no call, and keeps the timers and the board's count. If a host is
killed, its rides are forgotten, and its board starts again from zero on another host.
"""

import asyncio
from functools import partial
from itertools import pairwise, permutations

from clusterkit import Rejected, aio, call, cast

OFFER_SECONDS = 3.0


def shortest(stops: list[int]) -> int:  # your slow search
    routes = ((0, *order) for order in permutations(stops))
    return min(sum(abs(a - b) for a, b in pairwise(route)) for route in routes)


class Router(aio.Worker, kind="router", per_host=2):
    @call
    async def route(self, stops: list[int]) -> int:
        return await aio.in_process(shortest, stops)


class Ride(aio.StatefulEntity[str], kind="ride"):
    @call
    def offer(self) -> None:
        self.state = "open"
        self.send_after(OFFER_SECONDS, "expire")  # moves with the ride

    @call
    def accept(self) -> None:
        if self.state != "open":
            raise Rejected("this ride is not on offer")
        self.state = "accepted"
        self.cancel_timer("expire")

    async def handle_info(self, message: object) -> None:
        self.state = "expired"
        await self.node.entity(Board, "main").cast(Board.note_expired)


class Board(aio.StatefulEntity[int], kind="board", always=["main"]):
    async def init(self) -> None:
        self.shown = self.state
        self.run_every(0.5, self.show)

    def show(self) -> None:
        if self.state != self.shown:
            self.shown = self.state
            print("expired offers:", self.state)

    @cast
    def note_expired(self) -> None:
        self.state += 1


async def main() -> None:
    host = partial(
        aio.create_cluster, port=0, cookie="monster", entities=[Router, Ride, Board]
    )
    async with host("bar") as bar, host("foo", seeds=[bar.address]) as foo:
        routers = foo.pool(Router).within(30)
        print("the route has", await routers.call(Router.route, [7, -2, 4]), "km")
        ann, bob = foo.entity(Ride, "ann"), foo.entity(Ride, "bob")
        await ann.call(Ride.offer)
        await bob.call(Ride.offer)
        await bar.shutdown()
        await ann.call(Ride.accept)
        print("ann's offer is accepted")
        await asyncio.sleep(OFFER_SECONDS + 2)


if __name__ == "__main__":
    asyncio.run(main())
