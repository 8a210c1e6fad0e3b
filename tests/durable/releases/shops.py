"""Shops with each kind of stored work, and the flaws that a bad release gives that work.

| way | work |
|---|---|
| `order` | a saga that charges and ships, and refunds if the shipping fails |
| `plain` | the same as a durable task that is no saga |
| `counted`, `counted_plain` | the saga and that task with `attempts=5` |
| `payroll` | a saga whose children each debit and credit, and refund if the credit fails |
| `split` | a saga that pays two people, in numbered steps |
| `approval` | a saga that waits with a timeout, for a post that it has caused before |
| `posts` | a line of posts from one sender |
| `reminder` | one reminder |
| `wages`, `queue` | see `offices` |

Each run of a step goes into a `Log` outside of the store, as a bill would. Posts, reminders
and hooks write into the shop's journal. A new way needs a branch in `Shop.begin`, its places
in `PLACES`, and its effects in `audit.expected`.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from clusterkit import DurableEntity, Limit, StepFailed, aio, call, saga, task
from tests.durable.checkouts import together
from tests.fronts.kinds import either

ATTEMPTS, TRIES = 5, 3

LINE = 4
"""The posts of a line, and the children of a payroll."""

PATIENCE = 20
"""Seconds for which a saga waits for its approval."""

CARRIER, BANK = Limit("carrier", concurrency=1), Limit("bank", concurrency=4)

MAY_GIVE_UP = ("counted", "counted_plain")
"""The ways that set `attempts`. Any other task is held if it keeps killing its hosts."""

_STEPS = {"order": ["ship"], "counted": ["ship"], "payroll": ["credit 1"]}
_TURNS = {"posts": ["post 1"], "approval": ["approve"], "reminder": ["remind"]}
_ANYWHERE = _STEPS | _TURNS | {"order": ["ship", "ship", "between", "hook"]}

PLACES = {
    "kills": _ANYWHERE | {"plain": ["ship"]},
    "typo": _ANYWHERE | {"plain": ["ship"]},
    "slip": _STEPS | _TURNS,
    "blocks": {"order": ["ship"]},
    "swaps": {"split": [""]},
}
"""By flaw and way, the places at which a bad release can have it."""


class Work(NamedTuple):
    """The plan of one piece of work.

    | flaw | at its place, a bad release |
    |---|---|
    | `kills` | ends the process |
    | `typo` | has a sure bug |
    | `slip` | raises `KeyError`, under `fails_on=OSError` or `set_aside=False` |
    | `blocks` | holds the process for longer than the lease of a slot |
    | `swaps` | gives two steps each other's arguments |
    | `unlucky` | loses its host in all attempts but the last, which lasts until the rollback |
    | `declined` | raises an error that uses up tries, and so does each other release |
    """

    number: int
    way: str
    key: str
    flaw: str = ""
    place: str = ""
    seconds: float = 0
    """Of each step after the first, and of each handler."""
    is_limited: bool = False
    names_errors: bool = False
    """Whether its step with `tries=` also has `fails_on=`."""
    at: float = 0
    """Seconds until a client orders it."""
    shape: str = ""
    """Of the way `wages`."""
    waits: float = 3
    """In an office, the seconds until a cancel or a deadline."""

    @classmethod
    def of(cls, plan):
        return cls(*json.loads(plan))

    @property
    def plan(self):
        return json.dumps(self)


@dataclass
class Book:
    journal: list[str] = field(default_factory=list)
    """Each line has the number of a work, and what has happened to it."""
    plans: dict[str, str] = field(default_factory=dict)


def with_flaws(log, machines, *, is_bad):
    """Return a mixin for the entities of one release, whose state is a `Book`.

    `machines.kill(run)` and `machines.freeze(run)` hit the host of a run, and return whether
    they could. `machines.stay_awake()` ends a skip of the clocks.
    """

    class Flawed:
        idle = 5.0

        @call
        async def dawdle(self, seconds):
            await either.sleep(seconds)

        def write(self, work, what) -> None:
            self.state.journal.append(f"{work.number} {what}")

        def has(self, work, what) -> bool:
            return f"{work.number} {what}" in self.state.journal

        async def serve(self, work, part) -> None:
            with log.run(work, part, self.node.name, message_id=self.message_id) as run:
                if work.seconds and part not in {"charge", "hook"}:
                    machines.stay_awake()
                    await either.sleep(work.seconds)
                await self.meet_flaw(work, run)

        async def meet_flaw(self, work, run):
            is_due = work.flaw == "declined" or (is_bad and work.flaw)
            if run.part != work.place or not is_due:
                return
            if work.flaw in {"kills", "unlucky"}:
                await self.die(work, run)
            run.how = work.flaw
            if work.flaw == "blocks":
                while not machines.freeze(run):
                    await either.sleep(0.1)
                await either.sleep(20)
            elif work.flaw == "typo":
                _ = self.jornal if work.number % 2 else jornal  # noqa: F821
            elif work.flaw == "declined" and work.names_errors:
                raise ConnectionError
            else:
                raise KeyError(run.part)

        async def die(self, work, run):
            deaths = sum(
                r.number == work.number and r.how == "kills" for r in log.runs()
            )
            if work.flaw == "kills" or deaths < ATTEMPTS - 1:
                while not machines.kill(run):
                    await either.sleep(0.1)
            await either.sleep_forever()

    return Flawed


def shop_class(flawed, log, *, is_bad, on_asyncio, set_aside):
    """Return the class of the shops in one release."""
    base = aio.DurableEntity if on_asyncio else DurableEntity

    class Shop(flawed, base[Book], kind="shop", set_aside=set_aside):
        @call
        async def begin(self, plan):
            work = Work.of(plan)
            self.state.plans[name := str(work.number)] = plan
            if work.way == "reminder":
                await self.remind(name, after=1)
            elif work.way == "posts":
                receiver = self.node.entity(Shop, work.key)
                for n in range(LINE):
                    await receiver.post(Shop.handle, plan, f"post {n}")
            else:
                await getattr(self, work.way)[name].start(plan)

        @call
        async def handle(self, plan, part):
            work = Work.of(plan)
            await self.serve(work, part)
            self.write(work, part)

        async def handle_reminder(self, reminder):
            await self.handle(self.state.plans[reminder.name], "remind")

        # The tasks.

        async def pay(self, run, work, first, second, undo, limit):
            """Take two steps, and undo the first if the second fails."""
            await run.step(first, self.serve, work, first)
            if work.place == "between":
                with log.run(work, "between", self.node.name) as between:
                    await self.meet_flaw(work, between)
            try:
                await run.step(
                    second,
                    self.serve,
                    work,
                    second,
                    tries=TRIES,
                    limit=limit if work.is_limited else None,
                    **{"fails_on": OSError} if work.names_errors else {},
                )
            except StepFailed:
                await run.step(undo, self.serve, work, undo)

        async def deliver(self, run, plan):
            await self.pay(run, Work.of(plan), "charge", "ship", "refund", CARRIER)

        @saga
        async def order(self, run, plan):
            await self.deliver(run, plan)

        @saga(attempts=ATTEMPTS)
        async def counted(self, run, plan):
            await self.deliver(run, plan)

        @task(durable=True)
        async def plain(self, run, plan):
            await self.deliver(run, plan)

        @task(durable=True, attempts=ATTEMPTS)
        async def counted_plain(self, run, plan):
            await self.deliver(run, plan)

        @saga(public=True, undo=False)
        async def transfer(self, run, plan: str, n: int) -> None:
            steps = (f"{what} {n}" for what in ("debit", "credit", "refund"))
            await self.pay(run, Work.of(plan), *steps, BANK)

        @saga
        async def payroll(self, run, plan):
            work = Work.of(plan)

            async def pay(n):
                account = self.node.entity(Shop, f"account {work.number}.{n}")
                await run.child(f"pay {n}", account, Shop.transfer, plan, n)

            await together([partial(pay, n) for n in range(LINE)], gathers=False)
            await run.step("close", self.serve, work, "close")

        @saga
        async def split(self, run, plan):
            """Only one that has begun changes its order, or the rollback would change it."""
            work, payees = Work.of(plan), ["ann", "bob"]
            parts = [r.part for r in log.runs() if r.number == work.number]
            if is_bad and work.flaw == "swaps" and "between" in parts:
                payees.reverse()
            await run.step("pay 0", self.serve, work, payees[0])
            with log.run(work, "between", self.node.name):
                pass
            await run.sleep("rest", PATIENCE)
            await run.step("pay 1", self.serve, work, payees[1])

        async def ask(self, plan) -> None:
            await self.node.entity(Shop, self.key).post(Shop.handle, plan, "approve")

        @saga
        async def approval(self, run, plan):
            work = Work.of(plan)
            await run.update("ask", self.ask, plan)
            is_approved = partial(self.has, work, "approve")
            found = await run.until("approved", is_approved, timeout=PATIENCE)
            last = "ship" if found else "refund"
            await run.step(last, self.serve, work, last)

        @order.ended
        @counted.ended
        @plain.ended
        @counted_plain.ended
        @payroll.ended
        @split.ended
        @approval.ended
        async def ended(self, run):
            work = Work.of(self.state.plans[run.key])
            await self.serve(work, "hook")
            self.write(work, type(run.error).__name__ if run.error else run.outcome)

    return Shop
