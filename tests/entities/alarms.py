"""An entity that notes its one-off timers, and what tests read from it."""

import asyncio  # noqa: TID251
from collections import Counter
from dataclasses import dataclass
from enum import StrEnum
from math import inf
from typing import ClassVar

import trio

from clusterkit import StatefulEntity, aio, call, cast


class Tone(StrEnum):
    LOUD = "loud"


@dataclass
class Ring:
    times: int


def alarms(base=StatefulEntity[int], idle_time=inf):
    """Return a class whose `rung` lists the key, message and time of each timer."""
    sleep = asyncio.sleep if base == aio.StatefulEntity[int] else trio.sleep

    class Alarm(base, kind="alarm"):
        idle = idle_time
        rung: ClassVar[list] = []
        ends: ClassVar[Counter] = Counter()

        @call
        def arm(self, seconds, message):
            self.send_after(seconds, message)

        @call
        def disarm(self, message):
            self.cancel_timer(message)

        @cast
        async def replace(self, old, new, seconds):
            self.cancel_timer(old)
            self.send_after(1, new)
            await sleep(seconds)
            raise OSError("on purpose")

        @call
        async def crash(self, old, new):
            await self.replace(old, new, 0)

        @call
        def finish(self):
            self.exit()

        def handle_info(self, message: Tone | Ring | tuple | int):
            self.note(message)

        def note(self, message):
            self.rung.append(
                (self.key, message, self._clusterkit_process.runtime.now())
            )

        def terminate(self, reason):
            self.ends[reason] += 1

    return Alarm


def messages(cls):
    return [message for _, message, _ in cls.rung]


def dropped(caplog):
    records = [r for r in caplog.records if getattr(r, "event", "") == "timer_dropped"]
    return " ".join(record.getMessage() for record in records)
