"""A saga whose payment fails during an outage, for commands that show tasks."""

from dataclasses import dataclass

import trio

from clusterkit import DurableEntity, call, task

OUTAGE = []


@dataclass
class Facts:
    approved: bool = False
    outcome: str = ""


async def reserve() -> str:
    return "the secret receipt"


async def charge(key: str) -> None:
    if OUTAGE and key.startswith("bad"):
        raise ConnectionError(OUTAGE[0])


class Order(DurableEntity[Facts], kind="order"):
    @call
    async def place(self, name: str = "approval"):
        await self.checkout.start(name)

    @call
    async def nap(self):
        await self.idle_away.start()

    @call
    def outcome(self):
        return self.state.outcome

    @task(durable=True, grace=0.05)
    async def checkout(self, run, name: str):
        await run.step("reserve", reserve)
        await run.step("charge", charge, self.key)
        await run.until(name, lambda: self.state.approved, timeout=86_400)
        return "shipped"

    @checkout.ended
    def ended(self, run):
        self.state.outcome = run.result or run.outcome

    @task(durable=True, grace=0.05)
    async def idle_away(self, run):
        await trio.sleep_forever()
