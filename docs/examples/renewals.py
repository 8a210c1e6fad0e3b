"""Reminders for monthly renewals and for debouncing, and a timer in memory.

These are only the classes. A period of 30 days drifts through the calendar, and the
cron line "0 0 31 * *" skips the shorter months. For the last day of each month, write
"0 0 L * *". If each customer has a day of their own, set one reminder at a time.
"""

from calendar import monthrange
from datetime import datetime

from clusterkit import Reminder, aio, call, now


def months_after(start: datetime, months: int) -> datetime:
    year, month = divmod(start.year * 12 + start.month - 1 + months, 12)
    day = min(start.day, monthrange(year, month + 1)[1])
    return start.replace(year=year, month=month + 1, day=day)


class Membership(aio.DurableEntity[list[datetime]], kind="membership"):
    """Renews on the day of the sign-up, so January 31 leads to the end of February."""

    @call
    async def sign_up(self) -> None:
        self.state = [now()]  # the start of each month of the membership
        await self.remind("renew", at=months_after(self.state[0], 1))

    async def handle_reminder(self, reminder: Reminder) -> None:
        self.state.append(reminder.due)
        await self.remind("renew", at=months_after(self.state[0], len(self.state)))


class Draft(aio.DurableEntity[str], kind="draft"):
    """Is indexed once, five seconds after the last of several edits."""

    @call
    async def edit(self, text: str) -> None:
        self.state = text
        await self.remind("index", after=5)  # replaces the one before

    async def handle_reminder(self, reminder: Reminder) -> None:
        print("indexing", self.state)


class Ticker(aio.GenServer):
    async def init(self) -> None:
        self.run_every(1, self.tick)

    def tick(self) -> None:
        print("tick")
