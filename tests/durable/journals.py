"""Durable entities that change their logs as a test tells them."""

from clusterkit import DurableEntity, Log, Rejected, call

from .diaries import Pages


class Steps:
    history = Log(str)
    other = Log(int)

    @call
    async def do(self, *steps):
        """Run steps in one turn, and return the log after them."""
        for step in steps:
            match step:
                case "delete":
                    self.delete()
                case "reject":
                    raise Rejected("no")
                case "crash":
                    raise ValueError("boom")
                case int():
                    self.history.trim(before=step)
                case _:
                    self.history.append(step)
        return [(e.number, e.value) for e in await self.history.read()]

    @call
    def add(self, *values):
        return [self.history.append(value) for value in values][-1]

    @call(read_only=True)
    async def numbers(self, page):
        return [entry.number for entry in await self.history.read(**page)]

    @call(read_only=True)
    async def entries(self):
        return await self.history.read()

    @call(read_only=True)
    def write(self, trims):
        return self.history.trim(before=1) if trims else self.history.append("x")


class Journal(Steps, DurableEntity[Pages], kind="diary"):
    pass


class Plain(DurableEntity[Pages], kind="diary"):
    @call
    def do(self, _):
        self.delete()
