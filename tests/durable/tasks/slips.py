"""An entity that this release and the previous one both host, and a caller of the previous one."""

import sys
from itertools import count

import trio

from clusterkit import DurableEntity, call, create_client, saga

TICKETS = count()


class Office(DurableEntity[bool], kind="office"):
    @saga(public=True)
    async def slip(self, run, name: str) -> str:
        await run.until("open", lambda: not self.state)
        return name

    @saga(public=True, queue=True)
    async def queued(self, run, name: str) -> str:
        return name

    @saga(public=True, queue=True)
    async def ticket(self, run) -> int:
        return await run.update("next", self.next_ticket)

    def next_ticket(self) -> int:
        return next(TICKETS)

    @call
    async def start(self, name: str) -> None:
        await self.slip.start(name)

    @call
    def close(self, is_closed: bool) -> None:
        self.state = is_closed


async def ask_without_keys(address, cookie):
    """Only the previous release ties each of these results to the post before it."""

    async def bob(task, posted):
        await posted.wait()
        await office.result(task)
        await office.post(task, "bob")
        assert await office.result(task) == "bob"

    async with create_client("old", nodes=[address], cookie=cookie) as client:
        office = client.entity(Office, "old caller").within(60)
        for task in Office.slip, Office.queued:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(bob, task, posted := trio.Event())
                await office.post(task, "ann")
                posted.set()
            assert await office.result(task) == "ann"


if __name__ == "__main__":
    trio.run(ask_without_keys, *sys.argv[1:])
