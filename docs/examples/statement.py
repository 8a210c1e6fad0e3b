"""An account that keeps each of its movements in a log.

This is only the entity. "A list that grows" in the manual uses it.
"""

from dataclasses import dataclass

from clusterkit import Log, aio, call


@dataclass
class Balance:
    cents: int = 0


@dataclass
class Movement:
    cents: int
    note: str


class Account(aio.DurableEntity[Balance], kind="account"):
    movements = Log(Movement)

    @call
    def book(self, cents: int, note: str) -> int:
        self.state.cents += cents
        return self.movements.append(Movement(cents, note))

    @call(read_only=True)
    async def last_notes(self) -> list[str]:
        return [entry.value.note for entry in await self.movements.read(limit=3)]

    @call
    def forget(self, before: int) -> None:
        self.movements.trim(before=before)
