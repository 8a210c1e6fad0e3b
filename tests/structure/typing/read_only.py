"""`read_only=True` keeps the types of handlers and feeds; never run."""

from __future__ import annotations

from typing import assert_type

from clusterkit import ActorRef, DurableEntity, call, feed


class Diary(DurableEntity[list[str]], kind="diary"):
    @call(read_only=True)
    def note(self, number: int) -> str:
        return self.state[number]

    @call(read_only=True)
    async def count(self) -> int:
        return len(self.state)

    @call(read_only=True, time_limit=5)
    async def last(self) -> str:
        assert_type(await self.count(), int)
        return self.state[-1]

    @call(read_only=True, time_limit=5)  # type: ignore[arg-type]
    def needs_async(self) -> None: ...

    @feed(read_only=True)
    def size(self) -> int:
        return len(self.state)

    @call
    def announce(self) -> None:
        assert_type(self.size(), int)
        self.size.publish("many")  # type: ignore[arg-type]


async def use(ref: ActorRef[Diary]) -> None:
    assert_type(await ref.call(Diary.note, 0), str)
    assert_type(await ref.call(Diary.count), int)
    assert_type(await ref.call(Diary.last), str)
    await ref.call(Diary.note, "first")  # type: ignore[arg-type]
    async with ref.subscribe(Diary.size) as updates:
        async for update in updates:
            assert_type(update.value, int)
