"""Hosts that start together, or one after another, while nothing fails.

Each seed draws a `Plan`. Some old hosts may have run, and have stopped or died; one may live on.
Then two to five hosts start. Callers place orders and read them at any ready host, also in its
first moment. They also vote in polls, which are saved but not durable.
Each plan is played in three `WAYS`. To play the seeds 0 to 199, or to tell one story:

    python -m tests.durable.roster.starts store 0 200
    python -m tests.durable.roster.starts seeds 17
"""

from __future__ import annotations

import logging
import sys
from collections import Counter
from dataclasses import dataclass
from random import Random

import trio

from clusterkit import (
    Config,
    DurableEntity,
    GenServer,
    StatefulEntity,
    TaskRun,
    call,
    cast,
    saga,
)
from clusterkit.errors import ClusterError, NodeDown
from clusterkit.testing import simulate
from tests.durable.roster import settling
from tests.durable.roster.apps import STORE
from tests.durable.roster.jobs import GRACE, Violation
from tests.durable.roster.world import Warnings
from tests.durable.world import play_seeds
from tests.promises import OVERTIME, Stricter
from tests.waiting import eventually

WAYS = "store", "seeds", "discovery"
"""What the hosts are given to find each other: only the store, the addresses of the first two
hosts, or a list of the ready hosts, such as DNS has behind a readiness probe."""

STEP, BUSY = 3.0, 6.0
"""The seconds of a step, and for how long new orders arrive after the last host is ready."""

PROBE = 3.0
"""Seconds until the list has a host that is ready."""

HANDOVER = 0.5
"""Seconds for which two hosts may be master, while the news of a promotion travels."""

NOTICE = 8.0
"""Seconds after their deaths for which a survivor may still count on the old hosts."""


@dataclass(frozen=True)
class Plan:
    """What a seed has drawn.

    Attributes:
        at: When each new host starts.
        init: The seconds for which each starts its `actors=`.
        old: How many hosts have run before them, and have ended.
        end: How those have ended: "stop", "kill", or with their containers, whose addresses
            then "refuse" or "drop" packets.
        has_survivor: Whether one more old host lives on.
        gap: The seconds between that end and the new starts.
        keeps_names: Whether the new hosts have the names of the old ones.
        addresses: Those of the new hosts: "old", "new" or "swapped".
        disk: Whether the hosts have state files.
        delay: That of the network.
        latency: That of the store.
        has_new_seeds: Whether both seeds are new hosts, even if an old host lives on.
        kinds: What the hosts run: orders with "tasks", polls that are "saved", or "both".
    """

    seed: int
    at: tuple[float, ...]
    init: tuple[float, ...]
    old: int = 0
    end: str = "drop"
    has_survivor: bool = False
    gap: float = 2.0
    keeps_names: bool = False
    addresses: str = "new"
    disk: bool = False
    delay: float = 0.001
    latency: float = 0.001
    has_new_seeds: bool = False
    kinds: str = "tasks"

    @classmethod
    def drawn(cls, seed):
        rng = Random(f"starts {seed}")
        count, spread = (
            rng.choice((2, 3, 3, 4, 4, 5)),
            rng.choice((0, 0.3, 1, 2, 5, 10)),
        )
        load = rng.choice((0, 0, rng.uniform(0, 8), rng.uniform(0, 20)))
        jitter = rng.choice((0, 0.3, 3, 20)) if load else 0
        loads = [load + rng.uniform(-jitter, jitter) for _ in range(count)]
        return cls(
            seed,
            at=tuple(round(rng.uniform(0, spread), 2) for _ in range(count)),
            init=tuple(round(min(20, max(0, one)), 2) for one in loads),
            old=rng.choice((0, 1, 1, count, count, count)),
            end=rng.choice(("stop", "kill", "refuse", "refuse", *["drop"] * 4)),
            has_survivor=rng.random() < 0.2,
            gap=rng.choice((0.2, 2, 10)),
            keeps_names=rng.random() < 0.5,
            addresses=rng.choice(("old", "new", "new", "swapped")),
            disk=rng.random() < 0.5,
            delay=rng.choice((0.001, 0.001, 0.02)),
            latency=rng.choice((0.001, 0.001, 0.02, 0.1, 0.2)),
            has_new_seeds=rng.random() < 0.7,
            kinds=rng.choice(("tasks", "tasks", "saved", "both")),
        )

    @property
    def has_namesakes(self):
        """Whether a new host has the name of a dead host's row, and is no member of the others."""
        are_members = self.disk and self.old == len(self.at)
        is_listed = self.old and self.end in {"refuse", "drop"}
        return is_listed and self.keeps_names and not are_members


class StartsWorld:
    """Plays a plan in one of the `WAYS`.

    Attributes:
        ready: Since when each running host is ready.
        placed: The keys of the orders whose callers have an answer.
        charged: The host on which each order's step has begun.
        votes: The answers that each poll has given, which are its counts.
        heard: The sender and the receiver of each channel message.
        must_hear: The pairs that have to be among those, each with its kind of violation.
    """

    def __init__(self, sim, plan, way):
        self.sim, self.plan, self.way = sim, plan, way
        self.violations, self.story, self.counts = [], [], Counter()
        self.ready, self.placed, self.charged, self.ended = {}, [], {}, set()
        self.heard, self.must_hear = set(), {}
        self._rng, self._order = sim.generator("callers"), _order_class(self)
        self._seeds, self._starting, self._deaths_noticed_by = [], 0, 0.0
        self.votes = {key: [] for key in "abcd" if plan.kinds != "tasks"}
        self._classes = {"order": self._order} if plan.kinds != "saved" else {}
        self._classes |= {"poll": _Poll} if self.votes else {}

    def tell(self, text):
        self.story.append(f"{self.sim.now:8.3f} {text}")

    def fail(self, kind, text):
        self.tell(f"WRONG: {text}")
        # `starts-elect-one-master` leaves out hosts with seeds.
        is_promised = self.way != "seeds" or kind != "masters"
        self.violations.append(Violation(kind if is_promised else Stricter(kind), text))

    async def run(self):
        sim, plan = self.sim, self.plan
        sim.network.everywhere(delay=plan.delay, spread=plan.delay / 2)
        sim.store(STORE).latency(plan.latency, spread=plan.latency / 2)
        names = await self._end_old_hosts()
        self._seeds = (names if plan.has_new_seeds else [*self.ready, *names])[:2]
        self._starting = len(names)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_masters)
            async with trio.open_nursery() as starts:
                for host in zip(names, plan.at, plan.init, strict=True):
                    starts.start_soon(self._start_new_host, *host)
                await self._place_orders(starts)
            await self._check_end()
            nursery.cancel_scope.cancel()
        for name in self.ready:  # quicker than a clean stop
            await sim.crash(name)

    # The hosts.

    async def _end_old_hosts(self):
        """Run the old hosts, and end them; return the names of the new hosts."""
        sim, plan = self.sim, self.plan
        old = [f"h{n}" for n in range(plan.old)]
        everybody = ["stay"] * plan.has_survivor + old
        self._seeds = everybody[:2]
        for name in everybody:
            await self._start(name, 0)
        await trio.sleep(5 * bool(everybody))
        for name in old:
            del self.ready[name]
            if plan.end == "stop":
                await sim.stop(name)
            else:
                await sim.crash(name, silent=plan.end != "kill")
                if plan.has_survivor:
                    self._deaths_noticed_by = sim.now + NOTICE
        for name in old:  # an empty machine takes the address
            sim.network.move(f"empty-{name}", name)
            if plan.end != "drop":
                sim.network.host(f"empty-{name}")
        await trio.sleep(plan.gap)
        count, letter = len(plan.at), "h" if plan.keeps_names else "n"
        for n in range(count):
            places = {"old": f"h{n}", "new": f"ip{n}", "swapped": f"h{(n + 1) % count}"}
            sim.network.move(f"{letter}{n}", places[plan.addresses])
        return [f"{letter}{n}" for n in range(count)]

    async def _start(self, name, init):
        options = {"entities": self._classes, "store": STORE, "disk": self.plan.disk}
        if self.way == "seeds":
            address = self.sim.network.address
            options["seeds"] = [f"{one}@{address(one)}:7022" for one in self._seeds]
        elif self.way == "discovery":
            options["discover"] = _ReadyHosts(self)
        actors = {"model": lambda: _Model(init, self.heard)}
        node = await self.sim.start(name, actors=actors, **options)
        self.tell(f"{name} is ready")
        self.ready[name] = self.sim.now
        return node

    async def _start_new_host(self, name, at, init):
        await trio.sleep(at)
        node = await self._start(name, init)
        self._starting -= 1
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send_first_message, node)
            for key in self.votes:
                nursery.start_soon(self._vote, name, key)
            for key in self.placed[-3:]:
                nursery.start_soon(self._call, name, key, self._order.status)

    async def _send_first_message(self, node):
        """Send on a channel, and note who has to get the message.

        The promise leaves out hosts with seeds, and a sender whose wait has run out. The
        stricter check excuses the latter only among namesakes, which meet late.
        """
        began = self.sim.now
        earlier = [name for name, since in self.ready.items() if since < began - 1]
        sent = await node.channels.send("news", node.name)
        waited = self.sim.now - began
        self.tell(f"{node.name} sends to {sent} hosts, after {waited:.3f} s")
        is_late = waited > Config().down_after - 0.01
        if self.way != "seeds" and not (is_late and self.plan.has_namesakes):
            kind = Stricter("channel") if is_late else "channel"
            self.must_hear |= {(node.name, name): kind for name in earlier}

    # The callers.

    async def _place_orders(self, nursery):
        while self._starting or self.sim.now < max(self.ready.values()) + BUSY:
            for key in self.votes if self.ready else ():
                nursery.start_soon(self._vote, self._any_host(), key)
            if self.ready and "order" in self._classes:
                self.counts["orders"] += 1
                nursery.start_soon(self._shop, str(self.counts["orders"]))
            await trio.sleep(0.6)

    async def _shop(self, key):
        await self._call(self._any_host(), key, self._order.place)
        self.placed.append(key)
        for pause in 0.05, 0.15, 0.8:
            await trio.sleep(pause)
            await self._call(self._any_host(), key, self._order.status)

    async def _vote(self, name, key):
        self.counts["votes"] += 1
        may_reach_dead_host = self.sim.now < self._deaths_noticed_by
        try:
            count = (
                await self.sim.nodes[name]
                .entity(_Poll, key)
                .within(30)
                .call(_Poll.vote)
            )
        except ClusterError as error:
            # `call-at-most-once`: nobody may repeat a call that a dead host may have run.
            if not (may_reach_dead_host and isinstance(error, NodeDown)):
                self.fail("calls", f"a vote on {name} in poll {key} fails: {error!r}")
            return
        if count in self.votes[key]:
            self.fail("lost", f"poll {key} counts to {count} again, for {name}")
        self.votes[key].append(count)

    def _any_host(self):
        return self._rng.choice(sorted(self.ready))

    async def _call(self, name, key, method):
        try:
            await self.sim.nodes[name].entity(self._order, key).call(method)
        except ClusterError as error:
            self.fail("calls", f"a call on {name} for order {key} fails: {error!r}")

    # The checks.

    def _masters(self):
        return [n for n in self.ready if self.sim.nodes[n].masters.epoch is not None]

    async def _watch_masters(self):
        calm_at = self.sim.now
        while self.sim.now <= calm_at + HANDOVER:
            await trio.sleep(0.1)
            if len(self._masters()) < 2:
                calm_at = self.sim.now
        self.fail("masters", f"{self._masters()} are master at once")

    def _complaints(self):
        nodes = self.sim.nodes
        kinds, hung = (
            {name: {*self._classes} for name in nodes},
            {*self.placed} - self.ended,
        )
        found = {
            "progress": hung and f"the orders {sorted(hung)} do not end",
            "meet": settling.hosts_apart(nodes, kinds, lambda _: "one group"),
            "elected": not self._masters() and "no host is master",
        }
        return {kind: text for kind, text in found.items() if text}

    async def _check_end(self):
        try:
            await eventually(lambda: not self._complaints(), settling.WITHIN + OVERTIME)
        except trio.TooSlowError:
            for kind, text in self._complaints().items():
                self.fail(kind, text)
        for (sender, receiver), kind in self.must_hear.items():
            self.counts["first messages"] += 1
            if (sender, receiver) not in self.heard:
                self.fail(kind, f"the first message of {sender} misses {receiver}")


class _ReadyHosts:
    """A source of addresses that lists only the hosts that are ready."""

    def __init__(self, world):
        self._world = world

    async def run(self, found, node):
        while True:
            with node.lookup():
                for name, since in self._world.ready.items():
                    if self._world.sim.now >= since + PROBE:
                        found(self._world.sim.nodes[name].address)
            await node.refresh(5)


class _Model(GenServer):
    """Makes the start of its host slow, stands for master, and listens on a channel."""

    def __init__(self, seconds, heard):
        self.seconds, self.heard = seconds, heard

    async def init(self) -> None:
        await trio.sleep(self.seconds)
        self.node.masters.stand()
        self.node.channels.join("news", self.hear)

    @cast
    async def hear(self, message) -> None:
        self.heard.add((message.value, self.node.name))


class _Poll(StatefulEntity[int], kind="poll"):
    @call
    def vote(self) -> int:
        self.state += 1
        return self.state


def _order_class(world):
    class Order(DurableEntity[str], kind="order"):
        @call
        async def place(self) -> None:
            if not self.state:
                self.state = "placed"
                await self.checkout.start()

        @call
        def status(self) -> str:
            return self.state

        @saga(grace=GRACE)
        async def checkout(self, run: TaskRun) -> None:
            await run.step("charge", self.charge)

        @checkout.ended
        def done(self, run: TaskRun) -> None:
            world.ended.add(self.key)

        async def charge(self) -> None:
            text = f"{self.node.name} charges order {self.key}"
            if first := world.charged.get(self.key):
                world.fail("doubled", f"{text}, as {first} has done")
            else:
                world.tell(f"  {text}")
            world.charged[self.key] = self.node.name
            await trio.sleep(STEP)

    return Order


def play(plan, way):
    """Return the violations, some counts, and the story."""
    worlds, logger = [], logging.getLogger("clusterkit")

    async def main(sim):
        worlds.append(world := StartsWorld(sim, plan, way))
        logger.addHandler(handler := Warnings(world.tell))
        try:
            await world.run()
        finally:
            logger.removeHandler(handler)

    simulate(main, seed=plan.seed, limit=10_000)
    [world] = worlds
    counts = world.counts + Counter({kind for kind, _ in world.violations})
    return world.violations, counts, "\n".join([f"{plan}, by {way}", *world.story])


if __name__ == "__main__":
    way, *seeds = sys.argv[1:]
    sys.exit(play_seeds(lambda seed: play(Plan.drawn(seed), way), *map(int, seeds)))
