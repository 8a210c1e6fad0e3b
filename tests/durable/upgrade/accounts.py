"""An application of the earlier release. Each effect adds a line to an account's journal."""

import asyncio  # noqa: TID251 - the application runs on it
from dataclasses import dataclass, field
from uuid import UUID, uuid4

from pydantic import BaseModel, Field

from clusterkit import Reminder, TaskRun, aio, call, feed, register, task

KEYS = [*map(str, range(12)), *(str(UUID(int=number)) for number in range(12))]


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

    def write(self, line):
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
        self.state.last_due = reminder.due.timestamp()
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


class RolledBack(Account, kind="account", version=3):
    @staticmethod
    def migrate(old, _):
        return old
