"""Runs the same drawn handlers in a `StatefulEntity`, in a `DurableEntity` and in plain Python.

Both classes must answer and end as the oracle does, in three of four seeds through graceful
moves, and no constant may change. The oracle treats a state as a value: a handler that returns leaves a copy
in which nothing is shared, and one that crashes leaves nothing.

Each seed draws its front, whether its handlers await, whether the stateful class has a store,
and some of `FEATURES`. A handler shares an object only in its last change, since Python itself
shares it until the handler ends. A handler that refuses has changed nothing, since only a
durable entity would undo that.

With the feature "own call", a concurrent handler may hold a part of the state while it calls
its own entity, by one of `ROUTES`. That is its first statement, since the call keeps all changes
up to it. The durable class has no concurrent handlers, and only makes the change. The hosts
of such a seed send local messages as real ones do, since only that way reaches the shortcuts.
"""

import asyncio  # noqa: TID251 - entities of both fronts
import logging
import sys
from collections import Counter
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field, is_dataclass
from functools import cache
from random import Random
from unittest.mock import patch

import trio

import clusterkit
from clusterkit import GenServer, Rejected, aio, call
from clusterkit.cluster.platform import Platform
from clusterkit.errors import ClusterError, RemoteFault
from clusterkit.testing import simulate
from tests.durable.world import play_seeds

FEATURES = "rejected", "bug", "misfit", "constant", "twice", "index", "poll", "own call"
ROUTES = "directly", "through an actor", "in a generator"
CHANGES = {
    "add": 2,
    "count": 2,
    **dict.fromkeys(["pop", "sort", "score", "tag", "note", "extra", "total"], 1),
}
SHARES = {"constant": ["constant", "cached", "frozen"], "twice": ["select", "again"]}
KEYS = "ann", "bob", "cy"


@dataclass
class LedgerLine:
    name: str
    count: int = 0


@dataclass(frozen=True)
class LedgerPlan:
    extras: list[str] = field(default_factory=list)


@dataclass
class LedgerState:
    current: LedgerLine | None = None
    lines: list[LedgerLine] = field(default_factory=list)
    tags: list[str] = field(default_factory=list)
    notes: dict[str, list[str]] = field(default_factory=dict)
    plan: LedgerPlan = field(default_factory=LedgerPlan)
    total: int = 0


TAGS, FREE = ["new"], LedgerPlan(["mail"])


@cache
def tags_of(group):
    return [f"group {group}"]


def constants():
    return deepcopy([TAGS, FREE, tags_of(0), tags_of(1)])


def reset_constants():
    TAGS[:], FREE.extras[:] = ["new"], ["mail"]
    tags_of.cache_clear()


def rebuilt(value):
    """Return a copy in which no object occurs twice."""
    if is_dataclass(value):
        return type(value)(**rebuilt(vars(value)))
    if isinstance(value, dict):
        return {key: rebuilt(item) for key, item in value.items()}
    return [*map(rebuilt, value)] if isinstance(value, list) else value


def held_list(state, n):
    lists = [state.tags, state.plan.extras, *state.notes.values()]
    return lists[n % len(lists)]


def change(owner, step, n, line):
    """Run one statement of a handler. `owner.index` is None unless the seed has an index."""
    state, index = owner.state, owner.index
    chosen = state.lines[n % len(state.lines)] if state.lines else None
    match step:
        case "add" if all(each.name != line.name for each in state.lines):
            state.lines.append(line)
            if index is not None:
                index[line.name] = line
        case "count" if chosen:
            (chosen if index is None else index[chosen.name]).count += 1
        case "pop" if chosen:
            state.lines.remove(chosen)
            if index is not None:
                del index[chosen.name]
        case "sort":
            state.lines.sort(key=lambda each: -each.count)
        case "score" if state.current:
            state.current.count += 10
        case "tag":
            state.tags.append(f"t{n}")
        case "note":
            state.notes.setdefault(f"n{n % 2}", []).append(f"x{n}")
        case "extra":
            state.plan.extras.append(f"e{n}")
        case _ if step in ROUTES:
            held_list(state, n).append(f"h{n}")
        case "total":
            state.total += n
        case "constant":
            state.tags = TAGS
        case "cached":
            state.notes[f"n{n % 2}"] = tags_of(n % 2)
        case "frozen":
            state.plan = FREE
        case "select" if chosen:
            state.current = chosen
        case "again":
            state.notes["n0"] = state.tags
        case "misfit":
            state.total = None
        case "rejected":
            raise Rejected("drawn")
        case "bug":
            raise OSError("drawn")


def drawn_handler(rng, features):
    """Return the statements of a handler, each with a number."""
    steps = rng.choices([*CHANGES], [*CHANGES.values()], k=rng.randrange(4))
    if "own call" in features and rng.random() < 0.5:
        steps.insert(0, rng.choice(ROUTES))
    shares = [step for name in SHARES if name in features for step in SHARES[name]]
    endings = sorted(features & {"rejected", "bug", "misfit"})
    for choices in shares, endings:
        if choices and rng.random() < 0.3:
            steps.append(rng.choice(choices))
    if "rejected" in steps:
        steps = ["rejected"]
    return [(step, rng.randrange(9)) for step in steps]


class Oracle:
    """One entity in plain Python."""

    index = None

    def __init__(self):
        self.state = LedgerState()

    def run(self, steps, line):
        """Return the state after a handler, or the name of the error that its caller gets."""
        before = deepcopy(self.state)
        try:
            for step, n in steps:
                change(self, step, n, line)
        except Rejected:
            return "Rejected"
        except OSError:
            self.state.total = None
        if self.state.total is None:
            self.state = before
            return "RemoteFault"
        self.state = rebuilt(self.state)
        return rebuilt(self.state)


class Touched:
    @call
    def touch(self):
        pass


class Mirror(GenServer):
    @call
    async def touch(self, ref):
        await ref.call(Touched.touch)


def entity_class(base, kind, features, sleep):
    class Ledger(base[LedgerState], kind=kind):
        async def init(self):
            lines = {line.name: line for line in self.state.lines}
            self.index = lines if "index" in features else None

        @call
        def at_once(
            self, steps: list[tuple[str, int]], line: LedgerLine
        ) -> LedgerState:
            for step, n in steps:
                change(self, step, n, line)
            return self.state

        @call
        async def slowly(
            self, steps: list[tuple[str, int]], line: LedgerLine
        ) -> LedgerState:
            for step, n in steps:
                await sleep(0.02)
                change(self, step, n, line)
            return self.state

        @call(read_only=True)
        def get(self) -> LedgerState:
            return self.state

    if kind == "durable" or not features & {"poll", "own call"}:
        return Ledger

    class Concurrent(Touched, Ledger, kind=kind):
        async def touches(self):
            yield await self.ref.call(Concurrent.touch)

        @call(concurrent=True)
        async def calling_itself(
            self, steps: list[tuple[str, int]], line: LedgerLine
        ) -> LedgerState:
            route, n = steps[0]
            held = held_list(self.state, n)
            if route == "directly":
                await self.ref.call(Concurrent.touch)
            elif route == "through an actor":
                await self.node.ref(Mirror, "mirror").call(Mirror.touch, self.ref)
            else:
                async for _ in self.touches():
                    pass
            held.append(f"h{n}")
            del held
            return self.at_once(steps[1:], line)

        @call(concurrent=True)
        async def poll(self):
            await sleep(0.13)
            return len(self.state.tags)

    return Concurrent


class World:
    """The classes and messages of one seed, and the differences that they have shown."""

    def __init__(self, seed, *, length, moves):
        self.rng = rng = Random(seed)
        self.features = features = {name for name in FEATURES if rng.random() < 0.5}
        self.front, sleep = rng.choice([(clusterkit, trio.sleep), (aio, asyncio.sleep)])
        self.handler = rng.choice(["at_once", "slowly"])
        self.stores = {"stateful": rng.choice(["db", "db", None]), "durable": "db"}
        bases = self.front.StatefulEntity, self.front.DurableEntity
        self.classes = {
            kind: entity_class(base, kind, features, sleep)
            for kind, base in zip(self.stores, bases, strict=True)
        }
        self.script = [
            (rng.choice(KEYS), drawn_handler(rng, features), f"l{rng.randrange(6)}")
            for _ in range(length)
        ]
        self.moves = moves
        self.differences = []

    def __str__(self):
        facts = sorted(self.features), self.front.__name__, self.handler, self.stores
        return f"{facts}, moves={self.moves}"

    async def run(self, sim):
        web = await sim.start("web")
        hosts = []
        for store in dict.fromkeys(self.stores.values()):
            entities = [c for k, c in self.classes.items() if self.stores[k] == store]
            for name in f"{store or 'memory'}-1", f"{store or 'memory'}-2":
                await sim.start(
                    name,
                    actors={"mirror": Mirror},
                    entities=entities,
                    store=store,
                    seeds=[web.address],
                )
                hosts.append(name)
        await sim.converged()
        async with trio.open_nursery() as polls:
            for key in KEYS if "poll" in self.features else ():
                polls.start_soon(self._poll, web.entity(self.classes["stateful"], key))
            async with trio.open_nursery() as nursery:
                for kind in self.classes:
                    nursery.start_soon(self._drive, web, kind)
                for name in hosts if self.moves else ():
                    await trio.sleep(self.rng.uniform(0.05, 0.3))
                    await sim.stop(name)
                    await sim.restart(name)
                    await sim.converged()
            polls.cancel_scope.cancel()

    async def _poll(self, ref):
        while True:
            with suppress(ClusterError):
                await ref.call(self.classes["stateful"].poll)

    async def _drive(self, web, kind):
        cls, oracles = self.classes[kind], {key: Oracle() for key in KEYS}
        refs = {key: web.entity(cls, key).within(20) for key in KEYS}
        for number, (key, steps, name) in enumerate(self.script):
            calls_itself = kind == "stateful" and steps and steps[0][0] in ROUTES
            handler = getattr(cls, "calling_itself" if calls_itself else self.handler)
            try:
                got = await refs[key].call(handler, steps, LedgerLine(name))
            except (Rejected, RemoteFault) as error:
                got = "Rejected" if isinstance(error, Rejected) else "RemoteFault"
            if got != (right := oracles[key].run(steps, LedgerLine(name))):
                text = f"{kind}: message {number} {steps} gave {got}, not {right}"
                self.differences.append(text)
                return
            await trio.sleep(0.05)
        for key in KEYS:
            if (got := await refs[key].call(cls.get)) != oracles[key].state:
                self.differences.append(f"{kind}: {key} ends as {got}")


def differences(seed, *, length=40, moves):
    """Play a seed; return how the classes have differed from the oracle."""
    reset_constants()
    before = constants()
    tags_of.cache_clear()  # so that the search for constants finds no entry
    world = World(seed, length=length, moves=moves)
    real = {"copy_local": False} if "own call" in world.features else {}
    with patch("clusterkit.testing.sim.Platform", lambda **o: Platform(**o | real)):
        simulate(world.run, seed=seed)
    if constants() != before:
        world.differences.append(f"the constants have become {constants()}")
    return [f"seed {seed} {world}: {text}" for text in world.differences]


def play(seed):
    found = differences(seed, moves=seed % 4 != 0)
    return found, Counter(seeds=1), "\n".join(found) or f"seed {seed} holds"


if __name__ == "__main__":
    logging.disable()
    sys.exit(play_seeds(play, *map(int, sys.argv[1:])))
