"""An application of the earlier release. Each effect adds a line to an account's journal."""

import asyncio  # noqa: TID251 - the application runs on it
import os
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from uuid import UUID, uuid4

from pydantic import BaseModel, Field
from sqlalchemy import create_engine, text

import clusterkit
from clusterkit import (
    Limit,
    Log,
    Reminder,
    TaskRun,
    Undo,
    aio,
    call,
    cast,
    feed,
    register,
    saga,
    task,
)

RELEASE = Path(clusterkit.__file__).parents[1].name
KEYS = [*map(str, range(12)), *(str(UUID(int=number)) for number in range(12))]
TILL = Limit("till", concurrency=2)
PRESS = Limit("press", concurrency=1)

engine = create_engine(os.environ["DATABASE"].replace(":", "+psycopg:", 1))
exactly_once = aio.ExactlyOnce(engine)


@dataclass
class Order:
    text: str


def sell(db, line: str) -> str:
    db.execute(text("insert into sales values (:line)"), {"line": line})
    return line


def mailbox(key: str) -> Limit:
    return Limit("mail")[key]


def append(file: str, line: str) -> None:
    with Path(file).open("a") as out:
        out.write(f"{line}\n")


class Tally(aio.Entity, kind="tally"):
    @cast
    def add(self, text: str) -> None:
        append("casts", text)

    @call
    async def exported(self) -> int:
        """Read a saga's result for the test, which does not import these classes."""
        return await self.node.entity(Account, self.key).result(Account.export)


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
    async def trip(self, key: str, release: str) -> None:
        await self.node.entity(Account, key).post(Account.stumble, key, release)

    @call
    def stumble(self, text: str, release: str = "") -> None:
        """Fail until this has been tried before, by that release if one is given."""
        has_tried = f"{text} {release}" in Path("tries").read_text()
        append("tries", f"{text} {RELEASE}")
        if not has_tried:
            raise OSError("not yet")
        self.write(text)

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

    @saga
    async def checkout(self, run: TaskRun, line: str) -> None:
        sold = await run.step("sell", self.sell, line)
        await run.update("sold", self.write, f"{sold} sold")
        await run.sleep("wait", 5)
        await run.update("shipped", self.write, f"{sold} shipped")

    @saga(public=True)
    async def export(self, run: TaskRun, line: str, to: str) -> int:
        await run.step("sell", self.sell, line, limit=TILL[to])
        account = self.node.entity(Account, to)
        return await run.child("pack", account, Account.pack, line)

    @saga(public=True)
    async def pack(self, run: TaskRun, line: str) -> int:
        await run.sleep("wait", 0.3)
        return await run.update("packed", self.write, line)

    @saga(public=True, queue=True)
    async def file(self, run: TaskRun, path: PurePosixPath) -> int:
        await run.step("sell", self.sell, path.name, tries=3, fails_on=OSError)
        return await run.update("filed", self.write, path.name)

    @call
    async def withdraw(self) -> None:
        await self.book.cancel()

    @saga(public=True, undo=True)
    async def book(self, run: TaskRun, line: str) -> None:
        await run.step("sell", self.sell, line, undo=self.refund)
        await run.update("booked", self.write, f"{line} booked")
        await run.sleep("stay", 86_400)

    async def refund(self, sale: Undo[str], line: str) -> None:
        await self.sell(f"{sale.result} back")

    @book.ended
    def booked(self, run: TaskRun) -> None:
        self.write(f"{self.key} {run.outcome}")

    @call
    async def enable(self, is_on: bool) -> None:
        change = self.node.resume_limit if is_on else self.node.pause_limit
        await change(mailbox(self.key))

    @saga(public=True)
    async def mail(self, run: TaskRun, line: str) -> int:
        await run.step("sell", self.sell, line, limit=mailbox(self.key))
        return await run.update("mailed", self.write, line)

    @saga(public=True)
    async def rush(self, run: TaskRun, line: str, priority: int) -> int:
        await run.step("sell", self.sell, line, limit=TILL, priority=priority)
        return await run.update("rushed", self.write, line)

    @call
    async def submit(self, priority: int) -> None:
        await self.publish.start(priority)

    @saga
    async def publish(self, run: TaskRun, priority: int) -> None:
        await run.step("print", self.print, priority, limit=PRESS, priority=priority)

    async def print(self, priority: int) -> None:
        append("printed", str(priority))

    async def sell(self, line: str) -> str:
        return await exactly_once(self.message_id, sell, line)


class RolledBack(Account, kind="account", version=3):
    @staticmethod
    def migrate(old, _):
        return old
