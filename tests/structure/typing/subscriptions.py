"""What the type checker knows of subscriptions; never run.

Each expected error is marked; `warn_unused_ignores` makes a missing one fail.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, assert_type

from clusterkit import ActorRef, GenServer, Subscription, Update, call, feed

if TYPE_CHECKING:
    from clusterkit.blocking import BlockingRef


class Chat(GenServer):
    @feed
    def events(self) -> list[str] | str:
        return []

    @call
    def say(self, text: str) -> None:
        self.events.publish(text)


class LoudChat(Chat):
    pass


class Clock(GenServer):
    @feed
    def ticks(self) -> int:
        return 0


async def awaited(chat: ActorRef[Chat], loud: ActorRef[LoudChat]) -> None:
    assert_type(loud.subscribe(Chat.events), Subscription[list[str] | str])
    async with chat.subscribe(Chat.events, since="a-1", who="ann") as updates:
        assert_type(updates.error, Exception | None)
        assert_type(updates.next_nowait(), Update[list[str] | str] | None)
        async for update in updates:
            assert_type(update.value, list[str] | str)
            assert_type(update.id, str)
            update.value = "mine"  # type: ignore[misc]
    chat.subscribe(Clock.ticks)  # type: ignore[arg-type]
    chat.subscribe(Chat.say)  # type: ignore[arg-type]
    chat.subscribe(Chat.events, since=1)  # type: ignore[arg-type]


def blocking(clock: BlockingRef[Clock]) -> None:
    with clock.subscribe(Clock.ticks) as updates:
        assert_type(updates.next(timeout=1), Update[int])
        for update in updates:
            assert_type(update.value, int)
    clock.subscribe(Chat.events)  # type: ignore[arg-type]
