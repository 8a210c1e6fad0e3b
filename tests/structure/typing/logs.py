"""A log knows the type of its entries; never run."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import assert_type

from clusterkit import BoundLog, DurableEntity, Log, LogEntry, aio, call


@dataclass
class Line:
    text: str


class Chat(DurableEntity[int], kind="chat"):
    history = Log(Line, version=2, migrate=lambda old, _: old)
    rows = Log(list[int])
    events: Log[Line | int] = Log(Line | int)

    @call
    async def use(self) -> None:
        assert_type(self.history, BoundLog[Line])
        assert_type(self.history.append(Line("hello")), int)
        assert_type(self.history.last_number, int)
        assert_type(await self.rows.read(), list[LogEntry[list[int]]])
        [entry] = await self.history.read(after=1, limit=1)
        assert_type(entry.value, Line)
        assert_type(entry.at, datetime)
        self.events.append(1)
        self.events.append("one")  # type: ignore[arg-type]
        self.history.append("hello")  # type: ignore[arg-type]
        self.history.trim(3)  # type: ignore[call-arg]
        self.history.last_number = 0  # type: ignore[misc]


class Audit(aio.DurableEntity[int], kind="audit"):
    trail = Log(str)

    @call
    async def last(self) -> str:
        return (await self.trail.read(limit=1))[0].value


assert_type(Chat.history, Log[Line])
Chat.history.append(Line("hello"))  # type: ignore[attr-defined]
