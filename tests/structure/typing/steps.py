"""What the type checker knows of steps; never run.

Each expected error is marked; `warn_unused_ignores` makes a missing one fail.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import assert_type

from clusterkit import (
    DurableEntity,
    Limit,
    RetryAfter,
    StepFailed,
    TaskRun,
    aio,
    now,
    saga,
    task,
)


@dataclass
class Receipt:
    cents: int


@dataclass
class Facts:
    approved: bool = False
    receipt: Receipt | None = None


async def charge(cents: int, currency: str = "EUR") -> Receipt:
    return Receipt(cents * len(currency))


class Order(aio.DurableEntity[Facts], kind="order"):
    def go(self, status: str) -> int:
        return len(status)

    async def notify(self) -> str:
        return self.message_id

    @saga
    async def limited(self, run: TaskRun) -> None:
        limit = Limit("bank", rate=(5, timedelta(1)))
        assert_type(await run.step("a", charge, 1, limit=limit[17]), Receipt)
        await run.step("b", charge, 1, limit=5)  # type: ignore[arg-type]
        await run.step("c", charge, 1, limit=limit[None])  # type: ignore[index]

    @task(durable=True)
    async def results(self, run: TaskRun) -> None:
        assert_type(await run.step("a", charge, 1), Receipt)
        assert_type(await run.step("b", charge, 1, "USD", tries=3), Receipt)
        assert_type(await run.update("c", self.go, "paid"), int)
        assert_type(await run.update("d", self.notify), str)
        assert_type(await run.update("e", lambda: self.state.approved), bool)
        assert_type(await run.until("f", lambda: self.state.approved), bool)
        assert_type(await run.until("g", lambda: self.state.receipt), Receipt)
        found = await run.until("h", lambda: self.state.receipt, timeout=timedelta(1))
        assert_type(found, Receipt | None)
        await run.sleep("i", timedelta(days=1))
        try:
            await run.step("j", self.notify, tries=1)
        except StepFailed as error:
            assert_type((error.step, error.type, error.message), tuple[str, str, str])

    @task(durable=True)
    async def mistakes(self, run: TaskRun) -> None:
        await run.step("a", charge, "1")  # type: ignore[arg-type]
        await run.step("b", charge)  # type: ignore[arg-type]
        await run.step("c", self.go, "paid")  # type: ignore[arg-type]
        await run.update("d", self.go, 1)  # type: ignore[arg-type]
        await run.until("e", self.state.approved)  # type: ignore[call-overload]
        await run.sleep("f", "1")  # type: ignore[arg-type]

    @saga
    async def checkout(self, run: TaskRun, cents: int, *, due: datetime) -> None:
        assert_type(await run.step("a", charge, cents, timeout=30), Receipt)
        assert_type(
            await run.step("b", self.notify, tries=2, timeout=timedelta(1)), str
        )
        assert_type(await run.update("c", lambda: run.try_number), int)
        found = await run.until("d", lambda: self.state.receipt, timeout=due)
        assert_type(found, Receipt | None)
        await run.sleep("e", due)
        assert_type(RetryAfter(due).when, float | timedelta | datetime)
        await run.step("f", self.notify, timeout=due)  # type: ignore[arg-type]
        await run.sleep("g", due.date())  # type: ignore[arg-type]
        await run.step("h", self.notify, count=3)  # type: ignore[call-arg]
        run.try_number = 2  # type: ignore[misc]
        raise RetryAfter("1")  # type: ignore[arg-type]

    @checkout.ended
    async def checked_out(self, run: TaskRun) -> None:
        await self.checkout["key"].start(1, due=now())
        assert_type(self.checkout.running, bool)
        await self.checkout.start("1", due=now())  # type: ignore[arg-type]
        await self.checkout.start(1)  # type: ignore[call-arg]


class Parcel(DurableEntity[Facts], kind="parcel"):
    @saga(grace=timedelta(1), attempts=3)
    async def deliver(self, run: TaskRun, street: str) -> None: ...

    @deliver.ended
    async def delivered(self, run: TaskRun) -> None:
        await self.deliver.start("a")
        await self.deliver.start(1)  # type: ignore[arg-type]

    @saga  # type: ignore[arg-type]
    def plain(self, run: TaskRun) -> None: ...


class Batch(aio.DurableEntity[Facts], kind="batch"):
    @saga
    async def charge_all(self, run: TaskRun, names: set[str]) -> None:
        assert_type(await run.each("a", range(9), charge), None)
        await run.each("b", (1, 2), lambda n: run.step("charge", charge, n), window=5)
        await run.each("c", sorted(names), charge)  # type: ignore[arg-type]
        await run.each("d", {1}, charge)  # type: ignore[arg-type]
        await run.each("e", [1], Receipt)  # type: ignore[arg-type]
        await run.each("f", [1], charge, 5)  # type: ignore[call-arg]


saga(durable=True)  # type: ignore[call-overload]
