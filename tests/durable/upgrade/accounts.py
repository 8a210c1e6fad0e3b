"""An application of the earlier release. Each effect adds a line to an account's journal."""

import asyncio  # noqa: TID251 - the application runs on it
import os
from dataclasses import dataclass, field
from uuid import UUID, uuid4

from pydantic import BaseModel, Field
from sqlalchemy import create_engine, text

from clusterkit import Log, Reminder, TaskRun, aio, call, feed, register, task

KEYS = [*map(str, range(12)), *(str(UUID(int=number)) for number in range(12))]

engine = create_engine(os.environ["DATABASE"].replace(":", "+psycopg:", 1))
exactly_once = aio.ExactlyOnce(engine)


@dataclass
class Order:
    text: str


def sell(db, line: str) -> str:
    db.execute(text("insert into sales values (:line)"), {"line": line})
    return line


@register
class Note(BaseModel):
    text: str
    id: UUID = Field(default_factory=uuid4)  # the row of its key gets a second digest


@dataclass
class Books:
    journal: list[str] = field(default_factory=list)
    periods: int = 0
    first_due: float | None = None
    last_due: float | None = None


class Account(aio.DurableEntity[Books], kind="account"):
    idle = 1.0
    statement = Log(str)

    def write(self, line: str) -> int:
        self.statement.append(line)
        self.state.journal.append(line)
        self.lines.publish([len(self.state.journal), line])
        return len(self.state.journal)

    @feed
    def lines(self):
        return self.state.journal

    @call
    def books(self):
        return vars(self.state)

    @call
    def note(self, note: Note) -> int:
        return self.write(note.text)

    @call
    async def send(self, text: str, to: str) -> int:
        await self.node.entity(Account, to).post(
            Account.note, Note(text=f"{text} received")
        )
        return self.write(text)

    @call
    async def plan(self, text: str) -> int:
        await self.remind(text, after=1.5)
        return self.write(text)

    @call
    async def tick(self, is_on: bool) -> None:
        await (self.remind("tick", every=1) if is_on else self.cancel_reminder("tick"))

    async def handle_reminder(self, reminder: Reminder) -> None:
        if reminder.name != "tick":
            self.write(f"{reminder.name} due")
            return
        self.state.periods += 1 + reminder.missed
        self.state.last_due = reminder.due.timestamp() + reminder.missed
        if self.state.first_due is None:
            self.state.first_due = self.state.last_due - reminder.missed

    @call
    async def begin(self, text: str) -> int:
        await self.work[text].start(text)
        return self.write(text)

    @task(durable=True)
    async def work(self, run: TaskRun, text: str) -> str:
        await asyncio.sleep(1)
        async with run.turn():
            if f"{text} half" not in self.state.journal:
                self.write(f"{text} half")
        await asyncio.sleep(1)
        return text

    @work.ended
    def worked(self, run: TaskRun) -> None:
        self.write(f"{run.result} {run.outcome}")

    @call
    async def order(self, order: Order) -> int:
        await self.checkout[order.text].start(order.text)
        return self.write(order.text)

    @task(durable=True)
    async def checkout(self, run: TaskRun, line: str) -> None:
        await self.sell_and_ship(run, line)

    async def sell_and_ship(self, run: TaskRun, line: str) -> None:
        sold = await run.step("sell", self.sell, line)
        await run.update("sold", self.write, f"{sold} sold")
        await run.sleep("wait", 10)
        await run.update("shipped", self.write, f"{sold} shipped")

    async def sell(self, line: str) -> str:
        return await exactly_once(self.message_id, sell, line)


class RolledBack(Account, kind="account", version=3):
    @staticmethod
    def migrate(old, _):
        return old
