"""The entities that run a plan. They write what they do into the world's journal."""

import asyncio  # noqa: TID251
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import Enum
from functools import partial
from types import SimpleNamespace

import trio

import clusterkit
from clusterkit import Rejected, Undo, aio, call, register, saga

from .plans import PERIOD, PERIODS


class DeclineReason(Enum):
    FUNDS = 1


class CardDeclined(Rejected):
    """The saga catches this class."""

    code = "checkout_declined"


class BankDeclined(Rejected):
    """The bank raises this one."""

    code = "checkout_declined"


@dataclass(frozen=True)
class Tariff:
    extras: list[str]


FREE = Tariff(["wrapping"])


@register(name="a checkout's carton")
@dataclass(eq=False)
class Carton:
    """It has a hash, and is a record only because it can be sent."""

    items: list[str] = field(default_factory=list)


@dataclass
class Stamp:
    cents: int
    created: datetime


def decline(name):
    error = BankDeclined(OSError(f"no funds for {name}"), DeclineReason.FUNDS, 500)
    error.reasons = [DeclineReason.FUNDS]
    raise error


def classes_of(world, *, is_renamed):
    """Return the entity classes of one release."""
    is_trio = world.plan.loop == "trio"
    front, sleep = (clusterkit, trio.sleep) if is_trio else (aio, asyncio.sleep)
    idle_seconds = 1 if world.plan.parks else 1000

    async def act(entity, name, seconds, value=None):
        """Make one try at a service, which drops the repeats of a `message_id`."""
        note = partial(world.note, host=entity.node.name, id_=entity.message_id)
        note("began", name)
        await sleep(seconds / 2)
        note("acted", name, value)
        await sleep(seconds / 2)
        note("ended", name)

    class Checkout(front.DurableEntity[None], kind="checkout"):
        idle = idle_seconds

        @saga(public=True, undo=False)
        async def plain(self, run) -> None:
            await Script(world, self, run, classes).play()

        @saga(public=True, undo=True)
        async def undoing(self, run) -> None:
            await Script(world, self, run, classes).play()

        @plain.ended
        def plain_ended(self, run):
            world.note("hook", self.key, run.outcome)

        @undoing.ended
        def undoing_ended(self, run):
            world.note("hook", self.key, run.outcome)

        @call
        async def cancel(self):
            await self.plain.cancel()
            await self.undoing.cancel()

        async def annotated(self, name: str, seconds: float) -> dict[str, list[str]]:
            return await self.unannotated(name, seconds)

        async def unannotated(self, name, seconds):
            await act(self, name, seconds)
            return {"paid": [name]}

        async def authorize(self, name: str, seconds: float, hops: int) -> None:
            await act(self, name, seconds)
            if not hops:
                decline(name)
            await self.node.entity(Bank, hops).call(Bank.ask, name)

        async def pack(self, part, carton: Carton, tariff: Tariff) -> Carton | None:
            name, seconds, variant = part
            await act(self, name, seconds, ([*carton.items], tariff is FREE))
            carton.items.append(name)
            return carton if variant == "returns" else None

        async def stamp(self, name: str, seconds: float, _: object) -> None:
            await act(self, name, seconds)

        async def void(self, _: Undo[None], name: str, seconds: float, stamp: Stamp):
            await act(self, f"{name} undo", seconds, stamp.cents)

        async def void_all(
            self, step: Undo[None], name: str, seconds: float, stamps: list[Stamp]
        ):
            await self.void(step, name, seconds, *stamps)

    class Helper(front.DurableEntity[None], kind="helper"):
        idle = idle_seconds

        @saga(public=True, undo=False)
        async def charge(self, run, name: str, seconds: float) -> dict[str, list[str]]:
            await run.step("charge", lambda: act(self, name, seconds))
            return {"paid": [name]}

        @saga(public=True, undo=False)
        async def ship(self, run, name: str, seconds: float, **options: object) -> None:
            await run.step("hand over", lambda: act(self, name, 0.3, options))
            await run.sleep("drive", seconds)
            await run.step("deliver", lambda: act(self, f"{name} delivery", 0))

    class Wallet(front.DurableEntity[list[str]], kind="wallet"):
        @call
        def credit(self, tag: str) -> int:
            world.note("credited", tag)
            self.state.append(tag)
            return len(self.state)

        @call
        def debit(self, tag: str) -> int:
            raise Rejected(len(self.state))

        @call
        def tags(self) -> list[str]:
            """It changes nothing, but lacks `read_only=True`."""
            return self.state

    class Bank(front.DurableEntity[None], kind="bank"):
        @call
        async def ask(self, name: str) -> None:
            if self.key == "1":
                decline(name)
            await self.node.entity(Bank, 1).call(Bank.ask, name)

    class Payroll(front.DurableEntity[None], kind="payroll"):
        idle = idle_seconds

        @saga(public=True)
        async def slip(self, run, name: str, seconds: float) -> str:
            await run.step("print", lambda: act(self, name, 0))
            await run.sleep("dry", seconds)
            return name

    class Meter(front.DurableEntity[int], kind="meter"):
        idle = idle_seconds

        @call
        async def switch_on(self):
            await self.remind("bill", every=PERIOD)

        async def handle_reminder(self, reminder):
            number = len(world.entries("billed")) + 1
            bill = reminder.due, reminder.missed
            world.note("billed", str(number), bill, self.node.name, self.message_id)
            await sleep(0.5)
            if number in world.plan.failing_bills:
                raise Rejected("the answer of the billing service is lost")
            self.state += 1 + reminder.missed
            if self.state >= PERIODS:
                await self.cancel_reminder("bill")

    kinds = Checkout, Helper, Wallet, Bank, Payroll, Meter
    by_name = {cls.__name__: cls for cls in kinds}
    classes = SimpleNamespace(all=kinds, is_renamed=is_renamed, **by_name)
    return classes


class Script:
    """One run of an order's saga. It has a method for each form of `plans.py`."""

    def __init__(self, world, entity, run, classes):
        self.world, self.entity, self.run, self.classes = world, entity, run, classes
        self.order = next(o for o in world.plan.orders if o.key == entity.key)
        self.wallet = entity.node.entity(classes.Wallet, entity.key)

    def note(self, event, name, value=None):
        self.world.note(event, name, value, self.entity.node.name)

    async def play(self):
        await self.sequence(self.order.parts)
        if self.order.refuses:
            raise Rejected("out of stock")

    async def sequence(self, parts):
        for part in parts:
            self.note("reached", part.name)
            self.note("got", part.name, await getattr(self, part.form)(part))

    def helper(self, part):
        return self.entity.node.entity(self.classes.Helper, part.name)

    async def charge(self, part):
        entity, args = self.entity, (part.name, part.seconds)
        is_new = part.is_renamed and self.classes.is_renamed
        name = f"pay {part.name}" if is_new else part.name
        if part.variant == "child":
            task = self.classes.Helper.charge
            return await self.run.child(name, self.helper(part), task, *args)
        if part.variant == "lambda":
            return await self.run.step(name, lambda: entity.unannotated(*args))
        if part.variant == "partial":
            function = partial(entity.unannotated, seconds=part.seconds)
            return await self.run.step(name, function, part.name)
        return await self.run.step(name, getattr(entity, part.variant), *args)

    async def send(self, part):
        wallet, answer = self.classes.Wallet, None
        if part.variant == "post":
            await self.wallet.post(wallet.credit, part.tag)
        elif part.variant == "call":
            answer = await self.wallet.call(wallet.credit, part.tag)
        elif part.variant == "read":
            await self.wallet.call(wallet.tags)
        else:
            try:
                await self.wallet.call(wallet.debit, part.tag)
            except Rejected as error:
                answer = error.args
        self.note("sent", part.name)
        return answer

    async def decline(self, part):
        args = part.name, part.seconds, part.variant
        try:
            await self.run.step(part.name, self.entity.authorize, *args)
        except CardDeclined as error:
            return error.args, error.reasons
        except Rejected as error:
            return f"no except for its code catches {error!r}"

    async def pack(self, part):
        options = part.name, part.seconds, part.variant
        carton = Carton(["paper"])
        packed = await self.run.step(part.name, self.entity.pack, options, carton, FREE)
        return carton.items, packed and packed.items

    async def stamp(self, part):
        entity, now = self.entity, datetime.fromtimestamp(self.world.sim.wall(), UTC)
        stamp = Stamp(500, now)
        value, undo = stamp, entity.void
        if part.variant == "list":
            value, undo = [stamp], entity.void_all
        args = part.name, part.seconds, value
        await self.run.step(part.name, entity.stamp, *args, undo=undo)

    async def ship(self, part):
        child = self.helper(part), self.classes.Helper.ship, part.name, part.seconds
        await self.run.child(part.name, *child, carrier="post", final=True)

    async def nap(self, part):
        await self.run.sleep(part.name, part.seconds)

    async def rent(self, part):
        if part.variant == "with":
            async with AsyncExitStack() as stack:
                stack.push_async_callback(self.release, part)
                await self.use(part)
            return
        try:
            await self.use(part)
        finally:
            await self.release(part)

    async def use(self, part):
        await self.run.step(part.name, self.entity.annotated, part.name, part.seconds)
        try:
            await self.sequence(part.parts)
            self.note("used", part.name)
        finally:
            await self.wallet.post(self.classes.Wallet.credit, f"{part.name} deposit")

    async def release(self, part):
        name = f"{part.name} release"
        await self.run.step(name, self.entity.annotated, name, part.seconds)

    async def both(self, part):
        if self.world.plan.loop == "trio":
            async with trio.open_nursery() as nursery:
                for branch in part.parts:
                    nursery.start_soon(self.sequence, [branch])
        else:
            async with asyncio.TaskGroup() as group:
                for branch in part.parts:
                    group.create_task(self.sequence([branch]))
