"""The actors of `cluster-cli demo`.

`cluster-cli run foo --actor counter=clusterkit.cli.demo_actors:Counter` starts one by
hand.
"""

from __future__ import annotations

from clusterkit.actors.decorators import call, cast
from clusterkit.actors.server import GenServer
from clusterkit.errors import BadArguments


class Counter(GenServer):
    """Adds numbers."""

    def __init__(self) -> None:
        self.value = 0

    @call
    async def add(self, n: int) -> int:
        """Add `n`; return the sum."""
        if not isinstance(n, int):
            raise BadArguments(f"{n!r} is not an integer")
        self.value += n
        return self.value

    @cast
    async def reset(self) -> None:
        """Set the sum to 0."""
        self.value = 0


class Journal(GenServer):
    """Keeps numbers in the order in which they arrive."""

    def __init__(self) -> None:
        self.lines: list[int] = []

    @cast
    async def note(self, line: int) -> None:
        """Append a number."""
        self.lines.append(line)

    @call
    async def read(self) -> list[int]:
        """Return all numbers."""
        return self.lines


class Guide(GenServer):
    """Shows how an actor calls and casts to actors on other nodes."""

    @call
    async def count(self, node: str, n: int) -> int:
        """Reset the counter on another node and add `n`; return its sum."""
        counter = self.node.ref(Counter, "counter", at=node)
        await counter.cast(Counter.reset)
        total: int = await counter.call(Counter.add, n)
        return total

    @call
    async def note(self, node: str, first: int, last: int) -> None:
        """Cast the numbers from `first` to `last` to the journal on another node."""
        journal = self.node.ref(Journal, "journal", at=node)
        for line in range(first, last + 1):
            await journal.cast(Journal.note, line)
