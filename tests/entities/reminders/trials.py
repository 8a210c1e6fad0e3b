"""Entities whose `init` sets a one-off reminder. Hosts of the previous release load them, too."""

from datetime import UTC, datetime

from clusterkit import DurableEntity, Entity, call

LONG_AGO = datetime(2001, 1, 1, tzinfo=UTC)


class Trial(DurableEntity[int], kind="trial"):
    async def init(self) -> None:
        await self.remind("bill", at=LONG_AGO)

    def handle_reminder(self, reminder) -> None:
        self.state += 1

    @call
    def begin(self) -> None:
        self.state += 100

    @call
    async def bills(self) -> int | None:
        """Return how often it has billed; None while a reminder waits."""
        return None if await self.list_reminders() else self.state % 100

    @call
    def close(self) -> None:
        self.delete()


class PlainTrial(Entity, kind="plain-trial"):
    count = 0

    def dump(self) -> int:
        return self.count

    def load(self, value: int) -> None:
        self.count = value

    async def init(self) -> None:
        await self.remind("bill", at=LONG_AGO)

    async def handle_reminder(self, reminder) -> None:
        self.count += 1
        await self.save()

    @call
    def begin(self) -> None: ...

    @call
    async def bills(self) -> int | None:
        return None if await self.list_reminders() else self.count
