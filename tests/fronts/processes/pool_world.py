"""The real `ChildPool` in virtual time, with children that only take time.

A seed draws the cores, the length of a child's start, the work of a call, the callers' timeout
and a steady load below the capacity. It then adds trouble: a burst, an overload, inputs that
hang, or a cold start. Some callers are *patient*, and have no timeout.

The laws:

- Soon after the trouble has ended, calls are answered again, and from then on all are.
- No patient caller starves, not even during the trouble.
- There are never more children than cores, and in the end only one is left.

`python -m tests.fronts.processes.pool_world 0 500` plays a range of seeds.
"""

import math
import sys
from dataclasses import dataclass, field
from random import Random

import trio
from trio.testing import MockClock

from clusterkit.processes.children import ChildPool

RECOVERY, PATIENCE = 4, 7
"""The rounds after the trouble until all is well, and those that a patient caller may wait."""

HANGS = math.inf
TROUBLES = "burst", "overload", "hanging inputs", "cold start"


@dataclass(frozen=True)
class Plan:
    cores: int
    start: float
    timeout: float
    work: float
    load: float
    trouble: str
    length: float
    timeouts: str

    @classmethod
    def drawn(cls, rng):
        timeout = rng.choice([1, 5, 30])
        return cls(
            cores=rng.choice([1, 1, 2, 2, 4, 8]),
            start=timeout * rng.choice([0.02, 0.1, 0.5, 0.9, 1.2, 3]),
            timeout=timeout,
            work=timeout * rng.choice([0.04, 0.1, 0.2]),
            load=rng.choice([0.1, 0.3, 0.5, 0.7]),
            trouble=rng.choice(TROUBLES),
            length=timeout * rng.uniform(1, 6),
            timeouts=rng.choice(["equal", "equal", "two", "any"]),
        )

    @property
    def round(self):
        """The longest that a call can wait, and a child start in its place."""
        return self.timeout + self.start


@dataclass
class Call:
    arrival: float
    work: float
    timeout: float
    answered: float | None = None
    needs_further_child: bool = False


@dataclass
class World:
    plan: Plan
    nursery: trio.Nursery
    alive: set = field(default_factory=set)

    def call_later(self, seconds, function):
        async def later():
            await trio.sleep(max(seconds, 0) + 1e-6)
            function()

        self.nursery.start_soon(later)


class Child:
    def __init__(self, world):
        self.world, self.has_answered, self.has_begun = world, False, False
        self.ready = trio.current_time() + world.plan.start
        world.alive.add(self)
        assert len(world.alive) <= world.plan.cores

    @property
    def is_alive(self):
        return self in self.world.alive

    async def ask(self, call, waiter):
        assert self.is_alive
        is_new = trio.current_time() < self.ready
        call.needs_further_child = is_new and len(self.world.alive) > 1
        await trio.sleep_until(self.ready)
        self.has_begun = True
        await trio.sleep(call.work)
        self.has_begun, self.has_answered = False, True

    def recover(self, call, then):
        child = self
        if self.has_begun:
            self.stop()
            child = Child(self.world)
        self.world.call_later(child.ready - trio.current_time(), lambda: then(child))

    def stop(self):
        self.world.alive.remove(self)


class Waiter:
    async def until_done(self, future):
        done = trio.Event()
        future.add_done_callback(lambda _: done.set())
        await done.wait()


def draw_calls(plan, rng, begin, end):
    """Return the calls up to `end`, with trouble from `begin` on."""
    capacity = plan.cores / plan.work

    def stream(load, since, until, work=None, timeout=plan.timeout, jitter=1.0):
        # The pauses are bounded, so that chance alone makes no further burst.
        while (
            since := since + rng.uniform(1 - jitter, 1 + jitter) / (load * capacity)
        ) < until:
            factor = {
                "equal": 1,
                "two": rng.choice([1, 1, 2]),
                "any": rng.uniform(1, 1.5),
            }
            lag = rng.uniform(0, 0.002)
            seconds = work or plan.work * rng.uniform(0.5, 1.5)
            yield Call(since, seconds, timeout * factor[plan.timeouts] + lag)

    calm = begin + plan.length
    calls = [*stream(plan.load, begin, end, jitter=rng.choice([0, 1]))]
    calls += stream(
        plan.work / plan.timeout / plan.cores, begin, calm, timeout=math.inf
    )
    if plan.trouble != "cold start":
        calls += [Call(0, plan.work, math.inf) for _ in range(plan.cores)]
    if plan.trouble == "burst":
        calls += stream(1000, begin, begin + plan.length / 1000)
    elif plan.trouble == "overload":
        calls += stream(rng.choice([1, 2, 5]), begin, calm)
    elif plan.trouble == "hanging inputs":
        calls += stream(plan.load * rng.choice([0.1, 1]), begin, calm, work=HANGS)
    return sorted(calls, key=lambda call: call.arrival)


async def play(plan, calls):
    async def ask(call):
        with trio.move_on_after(call.timeout):
            await pool.ask(call, Waiter())
            call.answered = trio.current_time() - zero

    async with trio.open_nursery() as nursery:
        world, zero = World(plan, nursery), trio.current_time()
        pool = ChildPool(
            lambda: plan.cores,
            lambda: Child(world),
            trio.current_time,
            world.call_later,
        )
        for call in calls:
            await trio.sleep_until(zero + call.arrival)
            nursery.start_soon(ask, call)
    assert len(world.alive) <= 1


def judge(plan, rng):
    begin = 2 * plan.round
    calm = begin + plan.length
    calls = draw_calls(plan, rng, begin, calm + (RECOVERY + 4) * plan.round)
    trio.run(play, plan, calls, clock=MockClock(autojump_threshold=0))

    for call in calls:
        if call.timeout == math.inf:
            assert call.answered < call.arrival + PATIENCE * plan.round, (plan, call)
    late = [call for call in calls if call.arrival > calm + RECOVERY * plan.round]
    failed = [call for call in late if call.answered is None]
    # The promise `children-recover` has these two exceptions.
    if plan.start + 1.5 * plan.work > plan.timeout:
        failed = [call for call in failed if not call.needs_further_child]
        if plan.timeouts != "equal" and len(failed) < len(late):
            failed = []
    assert not failed, (plan, f"{len(failed)} of {len(late)} late calls have failed")


def judge_seed(seed):
    rng = Random(seed)
    judge(Plan.drawn(rng), rng)


if __name__ == "__main__":
    for seed in range(*map(int, sys.argv[1:])):
        try:
            judge_seed(seed)
        except AssertionError as error:
            print(seed, error)  # noqa: T201
