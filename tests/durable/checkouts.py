"""Orders whose checkout is a saga, and a ledger that gets their posts and keyed calls.

    charge ─► paid ─► packing ─► rest ─► ship ─► shipped ─► close
       └───────┴────────┴─────────────────┴─► aborted ─► refund ─► cool ─► refunded ─► close

Packing has four branches. A race and a timeout may come before it.
After a `cancel`, the hook starts a second task for the refund.
Each run of a step or an update goes into a `Log` outside of the store. Its result is the id
of that run, so the audit knows which run has counted.
"""

from __future__ import annotations

import asyncio  # noqa: TID251
import json
import sys
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import trio

import clusterkit
from clusterkit import StepFailed, aio, call, task
from clusterkit.errors import Rejected
from clusterkit.runtime.crash_barrier import leaves
from tests.fronts.kinds import either

from .bank import Broken, Refused
from .tasks.random_sagas import OnAsyncio, OnTrio

IDLE = 2.0
SHIPPING_TRIES = 3

BUGS = ("top", "branch", "end", "compensation", "hook", "condition")
"""The places at which a bad release can raise."""


class Saga(NamedTuple):
    """The plan of one checkout, and of what its customer does."""

    number: int
    key: str
    seconds: float = 0
    """Of each step."""
    gap: float = 0
    """Seconds that a branch works between two steps. It is less than `IDLE`."""
    rest: float = 0
    """Seconds of each sleep."""
    timeout: float | None = None
    """Of the wait for the approval."""
    gathers: bool = False
    """Whether all branches go on after one has failed. Otherwise they form a task group."""
    failing: str = ""
    """The step, update or condition whose first runs fail."""
    failures: int = 0
    refusing: str = ""
    """The step or update that rejects once. A saga that ran it again would go on forwards."""
    action: str = "approve"
    """Or `cancel`, or "": what the customer does after `delay` seconds."""
    delay: float = 0
    races: bool = False
    """Whether two carriers race. The loser is cancelled, unless the saga `gathers`."""
    patience: float = 0
    """Seconds of a timeout of the loop, around a step and a sleep; 0 leaves those out."""

    @classmethod
    def of(cls, plan):
        return cls(*json.loads(plan))

    @property
    def plan(self):
        return json.dumps(self)


@dataclass
class Facts:
    journal: list[str] = field(default_factory=list)
    """The ids of the runs of updates, conditions and hooks."""
    plans: dict[str, str] = field(default_factory=dict)
    approvals: list[int] = field(default_factory=list)


class Ledger(clusterkit.DurableEntity[list[str]], kind="saga_ledger"):
    """Has the key of its order."""

    @call
    def enter(self, line):
        self.state.append(line)

    @call
    def lines(self):
        return self.state


async def together(branches, *, gathers):
    """Run the branches at the same time, as a program on this loop would."""
    errors = []

    async def collect(branch):
        try:
            await branch()
        except Rejected as error:
            errors.append(error)

    if gathers:
        branches = [partial(collect, branch) for branch in branches]
    if not either.on_asyncio():
        async with trio.open_nursery() as nursery:
            for branch in branches:
                nursery.start_soon(branch)
    elif gathers:
        await asyncio.gather(*(branch() for branch in branches))
    else:
        async with asyncio.TaskGroup() as group:
            for branch in branches:
                group.create_task(branch())
    if errors:
        raise errors[0]


async def ends_within(seconds, function):
    with suppress(TimeoutError, trio.TooSlowError):
        if either.on_asyncio():
            await asyncio.wait_for(function(), seconds)
        else:
            with trio.fail_after(seconds):
                await function()
        return True
    return False


def order_class(log, seen, *, version, on_asyncio, grace, is_saga, reach):
    """Return the class of the orders in one release. Each even release has one more step.

    The set `seen` gets each id that a verb returns. `reach(saga, place)` is called at each of
    `BUGS`, and raises `NameError` if the release has that one.
    """
    base = aio.DurableEntity if on_asyncio else clusterkit.DurableEntity
    mark = clusterkit.saga if is_saga else partial(task, durable=True)
    first = (OnAsyncio if on_asyncio else OnTrio).first

    class Order(base[Facts], kind="saga"):
        idle = IDLE
        history = clusterkit.Log(str)

        @call
        async def place(self, plan):
            key = str(Saga.of(plan).number)
            self.state.plans[key] = plan
            await self.checkout[key].start(plan)

        @call
        def approve(self, plan):
            self.state.approvals.append(Saga.of(plan).number)

        @call
        async def cancel(self, plan):
            await self.checkout[str(Saga.of(plan).number)].cancel()

        @call
        def journal(self):
            return self.state.journal

        @call
        def crash(self):
            raise Broken

        def run_of(self, saga, name):
            return log.run(saga, name, self.node.name, message_id=self.message_id)

        def meet_fate(self, saga, run):
            same = saga.number, run.part
            earlier = [r.how for r in log.runs() if (r.number, r.part) == same]
            if run.part == saga.failing and earlier.count("fails") < saga.failures:
                run.how = "fails"
                raise Broken
            if run.part == saga.refusing and "rejects" not in earlier:
                run.how = "rejects"
                raise Refused

        async def serve(self, saga, name) -> str:
            """Be a step: make a keyed call, take some time, and perhaps fail."""
            with self.run_of(saga, name) as run:
                ledger = self.node.entity(Ledger, self.key).idempotent(self.message_id)
                await ledger.call(Ledger.enter, f"{saga.number}/{name}")
                await either.sleep(saga.seconds)
                self.meet_fate(saga, run)
            return run.id

        def write(self, run):
            self.state.journal.append(run.id)
            self.history.append(run.id)

        async def note(self, saga, name) -> str:
            """Be an update: change the state and the log, post, and perhaps fail."""
            with self.run_of(saga, name) as run:
                self.write(run)
                await self.node.entity(Ledger, self.key).post(Ledger.enter, run.id)
                self.meet_fate(saga, run)
            return run.id

        def take_approval(self, saga) -> str | None:
            """Be a condition that consumes its fact, and writes also if it finds none."""
            with self.run_of(saga, "approval") as run:
                self.write(run)
                self.meet_fate(saga, run)
            reach(saga, "condition")
            if saga.number not in self.state.approvals:
                return None
            self.state.approvals.remove(saga.number)
            return run.id

        def has_noted(self, saga, name):
            prefix = f"{saga.number}/{name}/"
            return any(line.startswith(prefix) for line in self.state.journal)

        async def step(self, run, saga, name, tries=None):
            seen.add(await run.step(name, self.serve, saga, name, tries=tries))

        async def update(self, run, saga, name):
            seen.add(await run.update(name, self.note, saga, name))

        @mark(grace=grace)
        async def checkout(self, run, plan):
            saga = Saga.of(plan)
            reach(saga, "top")
            try:
                await self.deliver(run, saga)
            except* (Rejected, StepFailed):
                await self.update(run, saga, "aborted")
                await self.step(run, saga, "refund")
                reach(saga, "compensation")
                await run.sleep("cool", saga.rest)
                await self.update(run, saga, "refunded")
            finally:
                errors = leaves(error) if (error := sys.exception()) else []
                if not any(isinstance(one, NameError) for one in errors):
                    await self.step(run, saga, "close")

        async def choose_carrier(self, run, saga):
            async def book(winner):
                await self.update(run, saga, f"carrier {winner}")

            slower = saga._replace(seconds=saga.seconds + saga.gap)
            quotes = [
                partial(self.step, run, slower, "quote a"),
                partial(self.step, run, saga, "quote b"),
            ]
            await (first(quotes, book) if saga.gathers else book(await first(quotes)))

        async def insure(self, run, saga):
            async def apply():
                await self.step(run, saga, "insure")
                await run.sleep("cover", saga.rest)

            is_insured = await ends_within(saga.patience, apply)
            await self.update(run, saga, "insured" if is_insured else "uninsured")

        async def deliver(self, run, saga):
            async def fill():
                await self.step(run, saga, "pick")
                await either.sleep(saga.gap)
                reach(saga, "branch")
                await self.update(run, saga, "picked")

            async def seal():
                await run.until("full", partial(self.has_noted, saga, "picked"))
                await self.step(run, saga, "seal")

            async def approval():
                condition = partial(self.take_approval, saga)
                found = await run.until("approval", condition, timeout=saga.timeout)
                if found is None:
                    raise Refused
                seen.add(found)

            await self.step(run, saga, "charge")
            await self.update(run, saga, "paid")
            if version % 2 == 0:
                await self.step(run, saga, "added")
            if saga.races:
                await self.choose_carrier(run, saga)
            if saga.patience:
                await self.insure(run, saga)
            label = partial(self.step, run, saga, "label")
            await together([fill, seal, approval, label], gathers=saga.gathers)
            await run.sleep("rest", saga.rest)
            await self.step(run, saga, "ship", SHIPPING_TRIES)
            await self.update(run, saga, "shipped")
            reach(saga, "end")

        @checkout.ended
        async def checked_out(self, run):
            plan = self.state.plans[run.key]
            await self.note(Saga.of(plan), f"hook {run.outcome}")
            if run.outcome != "done":
                await self.undo[run.key].start(plan)
            reach(Saga.of(plan), "hook")

        @mark(grace=grace, attempts=100)
        async def undo(self, run, plan):
            saga = Saga.of(plan)
            await run.sleep("settle", saga.rest)
            await self.step(run, saga, "pay back")
            await self.update(run, saga, "paid back")

    return Order
