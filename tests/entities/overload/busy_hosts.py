"""A host with many durable keys, whose work holds the loop in virtual time."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from dataclasses import dataclass, field

import trio

from clusterkit import DurableEntity, TaskRun, aio, call, saga
from clusterkit.errors import CallTimeout
from tests.entities.overload.loads import Call


def hold(seconds):
    """Let time pass as a computation does: no other task runs meanwhile."""
    trio.lowlevel.current_clock()._now += seconds


@dataclass
class Shop:
    """Carts, and what has happened to the work on them.

    Each piece of work first awaits `wait` seconds, and then holds the loop for `seconds`.
    """

    loop: str = "trio"
    ran: list = field(default_factory=list)
    loads: Counter = field(default_factory=Counter)
    calls: list = field(default_factory=list)
    longest_pause: float = 0.0

    def __post_init__(self):
        shop, is_aio = self, self.loop == "asyncio"
        sleep = asyncio.sleep if is_aio else trio.sleep

        async def compute(number: int, seconds: float, wait: float = 0) -> None:
            shop.ran.append(number)
            if wait:
                await sleep(wait)
            hold(seconds)

        class Cart((aio.DurableEntity if is_aio else DurableEntity)[int], kind="cart"):
            async def init(self) -> None:
                shop.loads[self.key] += 1

            @call
            async def add(self, number: int, seconds: float, wait: float = 0) -> None:
                self.state += 1
                await compute(number, seconds, wait)

            @call
            async def touch(self, number: int, seconds: float, wait: float = 0) -> None:
                self.state += 1
                await compute(number, seconds, wait)

            @call
            async def pass_on(
                self, number: int, seconds: float, wait: float = 0
            ) -> None:
                other = self.node.entity(Cart, f"behind {self.key}")
                try:
                    await other.call(Cart.add, number, seconds, wait)
                except CallTimeout:
                    return

            @call
            async def tick(self, *_: float) -> None:
                await self.handle_info(None)

            async def handle_info(self, message) -> None:
                self.state += 1
                self.send_after(0.1, message)

            @call(read_only=True)
            async def count(self, *_: float) -> int:
                return self.state

            @call
            async def spread(self, count: int, seconds: float) -> None:
                for number in range(count):
                    await self.node.entity(Cart, number).post(Cart.add, number, seconds)

            @saga(public=True)
            async def job(self, run: TaskRun, number: int, seconds: float) -> None:
                await run.sleep("together", 5)
                await run.step("compute", compute, number, seconds)

            @saga(public=True)
            async def change(self, run: TaskRun, number: int, seconds: float) -> None:
                await run.sleep("together", 5)
                await run.update("compute", compute, number, seconds)

            @call
            async def plan(self, number: int, seconds: float) -> None:
                await self.remind(f"{number} {seconds}", after=5)

            async def handle_reminder(self, reminder) -> None:
                number, seconds = reminder.name.split()
                await compute(int(number), float(seconds))

        self.cls = Cart

    async def start(self, sim, hosts=1, **options):
        """Start the hosts, and a member that calls them."""
        seeds = []
        for name in "abc"[:hosts]:
            node = await sim.start(
                name, entities=[self.cls], store="db", seeds=seeds[:1], **options
            )
            seeds.append(node.address)
        self.web = await sim.start("web", seeds=seeds[:1])
        await sim.converged()
        await self.call("first", 0)
        self.ran.clear()
        self.calls.clear()

    async def call(self, key, *args, event="add", timeout=5, began=None):
        """Make a call. Its time counts from `began`, since a held loop holds the caller, too."""
        now = trio.current_time()
        self.calls.append(made := Call(len(self.calls), began or now))
        ref = self.web.entity(self.cls, key).within(timeout)
        try:
            await ref.call(getattr(self.cls, event), made.number, *args)
            made.outcome = "answered"
        except CallTimeout as error:
            made.outcome = error.outcome
        made.ended = trio.current_time()
        return made

    async def offer(self, rate, seconds, *args, keys=1_000_000, seed=0, **how):
        """Call random keys at random times; return the calls."""
        rng, calls = random.Random(seed), []
        due = trio.current_time()
        end = due + seconds

        async def one(key, began):
            calls.append(await self.call(key, *args, began=began, **how))

        async with trio.open_nursery() as nursery:
            while (due := due + rng.expovariate(rate)) < end:
                if due > trio.current_time():
                    await trio.sleep_until(due)
                nursery.start_soon(one, rng.randrange(keys), due)
        return sorted(calls, key=lambda made: made.began)

    async def burst(self, keys, *args, **how):
        """Call keys at once; return the outcomes."""
        first = len(self.calls)
        async with trio.open_nursery() as nursery:
            for key in keys:
                nursery.start_soon(lambda key=key: self.call(key, *args, **how))
        return Counter(made.outcome for made in self.calls[first:])

    async def watch_loop(self):
        """Keep the longest pause of the loop."""
        while True:
            began = trio.current_time()
            await trio.sleep(0.02)
            self.longest_pause = max(self.longest_pause, trio.current_time() - began)

    def check(self):
        """Check that no work has run twice, and no refused call at all."""
        assert len(self.ran) == len(set(self.ran))
        refused = {made.number for made in self.calls if made.outcome == "not run"}
        assert not refused & set(self.ran)
