"""The bank on three simulated hosts with two clients, under a random schedule of faults.

Each seed has only some kinds of faults and of operations: many bugs show much sooner
without the others. To play seeds and count what they have checked:

    python -m tests.durable.bank_world 0 500
"""

from __future__ import annotations

import sys
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from random import Random
from unittest.mock import patch

import trio

from clusterkit import Config, GenServer, cast
from clusterkit.testing import simulate
from tests.promises import OVERTIME, Stricter

from .audit import NOT_DONE, Violation
from .bank import HIDDEN, MIX, RUNS, SET_ASIDE, UNFINISHED, Bank, release
from .newer_rows import Refusals
from .spikes import Spike
from .world import CLIENTS, FAULTS, LATE, World, play_seeds

DEADLINE = Config().durable_timeout

RECOVERY = 20.0
"""Seconds after the last fault from which on no call may time out."""

CLEANING = 10.0
"""Seconds after which a host removes the entries that another has hidden. The usual
minutes would take most of the time of a schedule."""

HIDING = {"crash", "cut", "isolate", "partition", "pause", "slow"}
"""Faults that can keep the news of a host from another."""

TIGHT = {
    "answers.deduplication_cache.PRUNE_INTERVAL": 1_000_000,
    "answers.caller_row.ROW_BYTES": 40,
    "answers.idempotency_keys.MAX_KNOWN": 2,
    "committer.BATCH": 2,
    "output_gate.MAX_TURNS": 3,
    "answers.expiry.PRUNE_INTERVAL": 2.0,
}
"""Limits that a small bank reaches only if they are lowered."""


@dataclass(frozen=True)
class Schedule:
    """What a seed decides in advance."""

    seed: int
    faults: tuple[str, ...]
    mix: dict[str, float]
    on_asyncio: bool
    accounts: int
    latency: float
    """Of the store, in seconds."""
    call_timeout: float
    """Of the clients. It limits what they ask beside their calls to accounts."""
    store_timeout: float
    """A short one makes hosts give up commits that still land."""
    is_tight: bool
    """Whether the limits in `TIGHT` apply."""
    is_harsh: bool
    """Whether each fault takes its worst form, and hits the owner of an account."""
    has_init: bool
    seconds: float = 12.0
    """For how long faults begin."""
    settled: float = 400.0
    """Seconds after the last fault in which all posts and reminders must be handled, and
    all hidden entries removed."""
    spike: Spike | None = None

    @classmethod
    def draw(cls, seed):
        rng = Random(f"{seed}/bank")
        faults = rng.sample(FAULTS, rng.choice([2, 3, 5, 8, len(FAULTS)]))
        left_out = rng.sample(list(MIX), rng.choice([0, 0, 3, 6]))
        return cls(
            seed,
            faults=tuple(sorted(faults)),
            mix={what: weight for what, weight in MIX.items() if what not in left_out},
            on_asyncio=seed % 2 == 1,
            accounts=rng.choice([1, 2, 4, 6]),
            latency=rng.choice([0.002, 0.03, 0.1]),
            call_timeout=rng.choice([0.1, 1, 5]),
            store_timeout=rng.choice([0.5, 4.5]),
            is_tight=rng.random() < 0.5,
            is_harsh=rng.random() < 0.3,
            has_init=rng.random() < 0.25,
            spike=Spike.draw(seed, cls.seconds),
        )


class Teller(GenServer):
    """Calls from a host, and so pauses and crashes with it."""

    def __init__(self, world):
        self.world = world
        self.name_in_bank = f"teller {next(world.numbers)}"
        self.rng = world.sim.generator(self.name_in_bank)

    @cast
    async def work(self):
        await trio.sleep(self.rng.choice([0, 0.5, 1]))
        if not self.world.is_over and self.node.name not in self.world.stopping:
            on_asyncio = self.world.schedule.on_asyncio
            await self.world.bank.operate(
                self.node, self.name_in_bank, self.rng, on_asyncio=on_asyncio
            )
            await self.node.cast("teller", "work")


class BankWorld(World):
    """Plays one schedule."""

    def __init__(self, sim, schedule):
        super().__init__(sim, schedule, schedule.spike)
        self.bank = Bank(schedule.accounts, schedule.mix)
        self.refusals = Refusals(lambda: sim.now)

    def options(self):
        schedule = self.schedule
        kind = release(
            self.version, on_asyncio=schedule.on_asyncio, has_init=schedule.has_init
        )
        return {"actors": {"teller": partial(Teller, self)}, "entities": [kind]}

    async def started(self, node):
        await node.cast("teller", "work")

    async def operate(self, node, caller, rng):
        await self.bank.operate(node, caller, rng)

    def some_entity(self):
        return "account", self.rng.choice(self.bank.accounts)

    async def run(self):
        """Return the `Audit`."""
        RUNS.clear()
        async with self.running():
            await self.play_faults()
            await self.settle()
            set_aside = self.store.execute(SET_ASIDE)
            # The clients' `call_timeout` limits each try of a read, and may be too short.
            audit = await self.bank.audit(self.sim.nodes["h0"], set_aside)
            [(hidden,)] = self.store.execute(HIDDEN)
        if hidden:
            text = f"{hidden} hidden entries are still stored"
            audit.violations.append(Violation("erasure", "", text))
        audit.violations += self.failed_calls()
        self.overload.add_to(audit)
        return audit

    def failed_calls(self):
        """A fault is a pause: a client's call goes on until its deadline, and succeeds."""
        calm = max([self.calm_since, *(spike.ended for spike in self.spikes)])
        for operation in self.bank.operations:
            for request in operation.requests:
                if request.is_given_up and request.caller in CLIENTS:
                    is_early = request.ended - request.began < DEADLINE - 0.01
                    is_late = request.ended > calm + RECOVERY
                    if is_early and not self.is_excused(operation, request):
                        yield Violation("pause", "", str(operation))
                    elif is_late:
                        yield Violation(Stricter("pause"), "", str(operation))

    def is_excused(self, operation, request):
        """A call must not be repeated after its end, nor kill one host after the other.

        Nor does it wait for a newer host that a fault has hidden from an old one.
        """
        if request.error.startswith("CallTimeout"):
            return self.may_be_refused(request)
        if "no host can read it" in request.error:
            began, ended = request.began, request.ended
            is_hidden = any(f.name in HIDING and f.began < ended for f in self.faults)
            return is_hidden and self.refusals.are_allowed(
                operation.account, began, ended
            )
        jumps = {"clock", "store_clock", "wrong_clock"}.intersection(
            self.schedule.faults
        )
        return (
            jumps and "WrongTime" in request.error
        ) or "lost their host" in request.error

    def may_be_refused(self, request):
        """An overloaded host refuses a call early; after a try in doubt that is `unknown`."""
        is_near = request.ended - request.began > 0.9 * DEADLINE
        return (
            request.outcome == NOT_DONE
            or is_near
            or any(spike.began < request.ended for spike in self.spikes)
        )

    async def settle(self):
        await trio.sleep(LATE if "late_commits" in self.schedule.faults else 1)
        # After this time the audit names the rest.
        with trio.move_on_after(self.schedule.settled + OVERTIME):
            for query in UNFINISHED, HIDDEN:
                while self.store.execute(query) != [(0,)]:
                    await trio.sleep(1)


def play(schedule):
    """Return the audit of a schedule, and a text that explains its violations."""
    results = []

    async def main(sim):
        world = BankWorld(sim, schedule)
        with world.telling(), world.refusals.recording():
            audit = await world.run()
        repeat = f"repeat it: python -m {__spec__.name} {schedule.seed}"
        lines = [str(schedule), *world.story, audit.report(), repeat]
        results.extend([audit, "\n".join(lines)])

    with ExitStack() as stack:
        stack.enter_context(patch("clusterkit.store.logs.cleaner.INTERVAL", CLEANING))
        for name, limit in TIGHT.items() if schedule.is_tight else ():
            stack.enter_context(patch(f"clusterkit.durable.{name}", limit))
        simulate(main, seed=schedule.seed)
    return results


def _play_seed(seed):
    audit, text = play(Schedule.draw(seed))
    outcomes = Counter(r.outcome for o in audit.operations for r in o.requests)
    return audit.violations, outcomes + audit.counts, text


if __name__ == "__main__":
    sys.exit(play_seeds(_play_seed, *map(int, sys.argv[1:])))
