"""An application in which everything fails with a password in the error's text."""

from clusterkit import (
    DurableEntity,
    GenServer,
    Log,
    Middleware,
    call,
    cast,
    saga,
    task,
)
from clusterkit.errors import Rejected

PASSWORD = "hunter2secret"
TEXT = f"cannot connect to postgresql://me:{PASSWORD}@db/shop"
MASKED = TEXT.replace(PASSWORD, "**********")

broken = set()
"""The parts that fail from now on: "init" and "guard"."""


async def fail(_: object = None) -> None:
    raise OSError(TEXT)


class Guard(Middleware):
    def incoming(self, message):
        if "guard" in broken and message.actor != "command":
            raise Rejected(TEXT)


class Worker(GenServer):
    async def init(self):
        if "init" in broken:
            await fail()

    @call
    async def crash(self):
        await fail()

    @call
    def report(self):
        return {"error": TEXT}


def cannot_migrate(old, version):
    raise OSError(TEXT)


class Account(DurableEntity[int], kind="account", version=2):
    migrate = staticmethod(cannot_migrate)


class Ledger(DurableEntity[None], kind="ledger"):
    entries = Log(int, version=2, migrate=cannot_migrate)

    @call
    def book(self):
        self.entries.append(7)


class Order(DurableEntity[str], kind="order"):
    @call
    async def place(self):
        self.state = TEXT
        await self.remind("nudge", after=0.01)
        await self.pay.start()
        await self.mail.start()

    @cast
    async def ship(self):
        await fail()

    @saga
    async def pay(self, run):
        await run.step("charge", fail)

    @task(durable=True, attempts=1)
    async def mail(self, run):
        await fail()

    async def handle_reminder(self, reminder):
        await fail()


def refuse_to_start():
    raise RuntimeError(TEXT) from OSError(TEXT)
