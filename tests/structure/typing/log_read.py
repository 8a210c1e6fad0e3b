"""`ref.read` knows the type of an entry, on all fronts."""

from dataclasses import dataclass
from typing import assert_type

from clusterkit import ClusterClient, Entity, Log, LogEntry, aio, blocking, call


@dataclass
class Line:
    text: str


class Chat(aio.DurableEntity[int], kind="chat"):
    history = Log(Line)

    @call
    def say(self) -> None: ...


class Cart(Entity, kind="cart"): ...


async def awaited(client: ClusterClient, node: aio.AioNode) -> None:
    ann = client.entity(Chat, "ann")
    assert_type(await ann.read(Chat.history, before=5), list[LogEntry[Line]])
    entries = await node.entity(Chat, "ann").within(3).read(Chat.history, after=0)
    assert_type(entries[0].value, Line)
    await ann.read(Chat.say)  # type: ignore[arg-type]
    await ann.read(Chat.history, before="5")  # type: ignore[arg-type]
    await client.entity(Cart, "ann").read(Chat.history)  # type: ignore[misc]


def in_threads(client: blocking.BlockingClient) -> None:
    entries = client.entity(Chat, "ann").read(Chat.history, limit=5)
    assert_type(entries, list[LogEntry[Line]])
