"""Actors with a feed of numbers, and helpers for the tests of their watchers."""

from __future__ import annotations

import trio

from clusterkit import Entity, GenServer, Rejected, call, create_client, feed, register


class Closed(Rejected):
    code = "board_closed"


class Odd:
    """A value that no process can decode."""


def _refuse(_):
    raise ValueError("this is not known here")


register(Odd, encode=lambda _: 0, decode=_refuse)


class Counting:
    """The snapshot is the count, and each event is the next count."""

    count = snapshots = 0
    trouble = None

    @feed
    def counts(self) -> int | Odd:
        self.snapshots += 1
        if self.trouble == "closed":
            raise Closed("not now")
        return Odd() if self.trouble == "odd" else self.count

    @call
    def add(self, n: int = 1) -> None:
        for _ in range(n):
            self.count += 1
            self.counts.publish(self.count)

    @call
    def add_oddly(self) -> None:
        self.count += 1
        self.counts.publish(Odd())

    @call
    def cause(self, trouble: str | None) -> None:
        self.trouble = trouble

    @call
    def counted(self) -> int:
        return self.count

    @call
    def taken(self) -> int:
        return self.snapshots

    @call
    def present(self) -> list[str]:
        return sorted(self.counts.watchers)

    @call
    async def watch_self(self) -> None:
        async with self.node.ref(Wall, "wall").subscribe(Wall.counts):
            pass


class Wall(Counting, GenServer):
    pass


class Board(Counting, Entity, kind="board"):
    def dump(self):
        return self.count

    def load(self, value):
        self.count = value


HOST = {"actors": {"wall": Wall}, "entities": [Board]}


def client_of(sim, *nodes, name="web", **options):
    addresses, platform = [node.address for node in nodes], sim.platform(name)
    return create_client(
        name, nodes=addresses, cookie="simulated", platform=platform, **options
    )


def shown(update):
    """Return an event as its number, and a snapshot as a list with its number."""
    return [update.value] if update.is_snapshot else update.value


async def read(updates, seconds=0.5):
    """Return the updates that arrive within some time, as `shown`."""
    found = []
    with trio.move_on_after(seconds):
        async for update in updates:
            found.append(shown(update))
    return found
