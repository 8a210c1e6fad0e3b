"""Streams and feeds."""

import pytest

from clusterkit import GenServer, Rejected, call, feed, stream
from tests.fronts.tour.fronts import until
from tests.fronts.tour.visit import Needs


class Pipe(GenServer):
    @stream
    async def times(self, numbers, factor):
        async for number in numbers:
            await numbers.send(number * factor)
        return "done"

    @stream
    async def swallow(self, incoming):
        incoming.end()
        try:
            return await incoming.collect()
        except Rejected as error:
            return str(error)

    @stream
    async def refuse(self, outgoing):
        outgoing.fail(Rejected("nothing here"))
        return "refused"


@Needs(actors={"pipe": Pipe})
async def streams(senders):
    for sender in senders:
        async with sender.stream("pipe", "times", 10) as numbers:
            await numbers.send(1)
            assert await anext(numbers) == 10
            await numbers.send(2)
            numbers.end()
            assert [number async for number in numbers] == [20]
            assert await numbers.result() == "done"

        pipe = sender.ref(Pipe, "pipe")
        async with pipe.stream(Pipe.swallow) as upload:
            assert await upload.collect() == b""
            await upload.send(b"x" * 100_000)
            assert await upload.finish() == b"x" * 100_000

        async with pipe.stream(Pipe.swallow) as upload:
            upload.fail(Rejected("disk broke"))
            assert "disk broke" in await upload.result()

        async with pipe.stream(Pipe.refuse) as download:
            with pytest.raises(Rejected, match="nothing here"):
                await download.collect()
            assert await download.result() == "refused"


class Room(GenServer):
    last = "silence"

    @feed
    def lines(self) -> str:
        return self.last

    @call
    async def say(self, line: str) -> str:
        before, self.last = self.lines(), line
        self.lines.publish(line)
        return before

    @call
    async def audience(self) -> list[str]:
        return sorted(self.lines.watchers)


@Needs(actors={"room": Room})
async def feeds(node, senders):
    for sender in senders:
        room = sender.ref(Room, "room")
        await room.call(Room.say, "one")
        async with room.subscribe(Room.lines, who="ann") as updates:
            first = await anext(aiter(updates))
            assert (first.value, first.is_snapshot) == ("one", True)
            assert (updates.next_nowait(), updates.error) == (None, None)
            await until(lambda: node.call("room", "audience"), ["ann"])

            assert await room.call(Room.say, "two") == "one"
            second = await until(updates.next_nowait)
            assert (second.value, second.is_snapshot) == ("two", False)
            async with room.subscribe(Room.lines, since=first.id) as again:
                assert (await anext(again)).id == second.id
        await until(lambda: node.call("room", "audience"), [])
