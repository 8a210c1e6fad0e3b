"""Orders whose sagas run on real hosts, in the folder of a test.

A saga stays at one place until the test creates the file of its wave. All hosts append to
one journal when a step begins, and when the task gets the stored result.
"""

import asyncio  # noqa: TID251
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from uuid import uuid4

import trio

from clusterkit import DurableEntity, aio, call, task

JOURNAL = "journal"


@dataclass
class Facts:
    is_approved: bool = False
    updates: list[str] = field(default_factory=list)
    outcomes: list[str] = field(default_factory=list)


def note(*words):
    with Path(JOURNAL).open("a") as file:
        file.write(" ".join(words) + "\n")


def order_class(base, sleep):
    class Order(base[Facts], kind="order"):
        idle = 0.2

        @call
        async def place(self) -> None:
            await self.checkout.start()

        @call
        def approve(self) -> None:
            self.state.is_approved = True

        @call
        def facts(self):
            return self.state.updates, self.state.outcomes

        @task(durable=True, attempts=100)
        async def checkout(self, run) -> str:
            await self.advance(run, "charge")
            await self.stay("between")
            if "-busy-" in self.key:
                for number in count():
                    if await run.step(f"poll{number}", self.is_released):
                        break
                    await self.advance(run, f"pack{number}")
            if "-parked-" in self.key:
                await run.until("approval", lambda: self.state.is_approved)
            await self.advance(run, "ship")
            await run.sleep("deliver", 2)
            await self.advance(run, "close")
            return "delivered"

        @checkout.ended
        def ended(self, run) -> None:
            self.state.outcomes.append(run.result or repr(run.error))

        async def advance(self, run, name):
            receipt = await run.step(name, self.act, name)
            note("stored", self.key, name, receipt)
            await run.update(f"book {name}", self.book, f"{name} {receipt}")

        async def act(self, name: str) -> str:
            note("began", self.key, name, self.message_id)
            if name == "ship":
                await self.stay("inside")
            await sleep(0.02)
            return uuid4().hex

        def book(self, line: str) -> None:
            self.state.updates.append(line)

        async def is_released(self) -> bool:
            return Path(self.key.partition("-")[0]).exists()

        async def stay(self, place):
            if f"-{place}-" in self.key:
                note("stays", self.key, place, "-")
                while not await self.is_released():
                    await sleep(0.05)

    return Order


OnTrio = order_class(DurableEntity, trio.sleep)
OnAsyncio = order_class(aio.DurableEntity, asyncio.sleep)
