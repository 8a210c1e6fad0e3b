"""A program with enums that runs on this release and on earlier ones.

Each run notes, at its beginning and at its end, whether it has members or plain values. Each step and undo adds a
line to `EFFECTS`, or to the file `effects` in a process of its own.
"""

import sys
from dataclasses import dataclass, field
from enum import Enum, StrEnum
from pathlib import Path

from clusterkit import DurableEntity, Limit, Rejected, Undo, call, register, saga

Plan = register(Enum("Plan", {"PRO": "pro"}, type=str), plain=True)
Tier = StrEnum("Tier", "GOLD")
MAIL = Limit("mail", concurrency=5)
EFFECTS = []


@dataclass
class Subscription:
    plan: Plan
    tier: Tier


class Unpaid(Rejected):
    def __init__(self, tier: Tier) -> None:
        self.tier = tier


@dataclass
class SubscriberNotes:
    stage: int = 0
    tier: Tier | None = None
    forms: dict[str, str] = field(default_factory=dict)


def form_of(*tiers):
    assert {*tiers} == {"gold"}
    return " and ".join(sorted({"member" if t is Tier.GOLD else "text" for t in tiers}))


class Subscriber(DurableEntity[SubscriberNotes], kind="subscriber"):
    def other(self, number, plan="pro", tier="gold"):
        return self.node.entity(Subscriber, f"{plan} {tier} {number}")

    @call
    async def order(self, plan: Plan, tier: Tier, to: int, own: int) -> None:
        """Post two runs to another entity. The second waits, and starts a child here."""
        other, order = self.other(to, plan, tier), Subscription(plan, tier)
        await other.post(Subscriber.buy, plan, order, tier=tier)
        await other.post(Subscriber.buy, plan=plan, order=order, tier=tier, child=own)

    @saga(public=True, queue=True, undo=True)
    async def buy(
        self,
        run,
        plan: Plan,
        order: Subscription,
        *,
        tier: Tier,
        child: int | None = None,
    ) -> None:
        name = "first" if child is None else "queued"
        await run.step(
            f"bill {plan} {order.plan} {tier}",
            self.bill,
            name,
            tier,
            limit=MAIL[tier],
            undo=self.refund,
        )
        try:
            await run.step("pay", self.pay)
        except Unpaid as error:
            # A rejection has a member in any run, unless 0.11.0 has stored it.
            form = form_of(tier, order.tier, error.tier if child is None else tier)
        assert await run.update("untyped", lambda: tier) == "gold"
        await run.update("begin", self.note, f"{name} begins", lambda: form)
        if child is None:
            await run.until("stage", lambda: self.state.stage >= 1)
        else:
            entity = self.other(child, plan, tier)
            await run.child(f"ship {tier}", entity, Subscriber.ship, order)
        await run.update("end", self.note, f"{name} ends", lambda: form)
        if child is None:
            raise Rejected("so that its undo runs")

    @saga(public=True)
    async def ship(self, run, order: Subscription) -> None:
        form = form_of(order.tier)
        await run.update("begin", self.note, "child begins", lambda: form)
        await run.until("stage", lambda: self.state.stage >= 2)
        await run.update("end", self.note, "child ends", lambda: form)

    def bill(self, name: str, tier: str) -> None:
        self.write(f"bill {name} {tier}")

    def refund(self, _: Undo[None], name: str, tier: str) -> None:
        self.write(f"refund {name} {tier}")

    def pay(self) -> None:
        raise Unpaid(Tier.GOLD)

    def note(self, name, form) -> None:
        """Take the form from a function, since the arguments must not differ in a replay."""
        self.state.forms[name] = form()

    def write(self, line):
        EFFECTS.append(line := f"{self.key}: {line}")
        if "pytest" not in sys.modules:
            with Path("effects").open("a") as file:
                file.write(f"{line}\n")

    @call
    def advance(self, stage: int) -> None:
        self.state.stage = stage

    @call
    def books(self) -> tuple[str, dict[str, str]]:
        return self.node.name, self.state.forms
