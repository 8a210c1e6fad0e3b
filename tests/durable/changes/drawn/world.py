"""Checks a pair of releases, deploys it as the check says, and rolls it back. 0.6.0 runs this, too.

The code of a release uses all that its types allow, unless the check has told it not to.
"""

from __future__ import annotations

import json
import random
from dataclasses import dataclass, field, replace
from itertools import count
from types import SimpleNamespace

import trio

from clusterkit.cli.client import Destination, open_client
from clusterkit.cli.entity.check import _check_rows
from clusterkit.cli.entity.invocation import Invocation
from clusterkit.cli.entity.next_release import NextRelease
from clusterkit.cli.errors import Incomplete
from clusterkit.errors import ClusterError
from clusterkit.names import Address
from clusterkit.testing import simulate
from tests.durable.changes.drawn.processes import MODULE, Image, Imports
from tests.durable.changes.drawn.shapes import Member, Unmeant, agree, migrated

HOSTS, WEB = "hosts", "web processes"
SEPARATE, SHARED = "separate web processes", "hosts that call each other"

PHASE = 20
"""Seconds of the store's clock between two restarts."""

HEAD = """
from copy import deepcopy
from dataclasses import dataclass, field
from enum import Enum, IntEnum, StrEnum, auto
from typing import Annotated, Generic, Literal, NamedTuple, NewType, NotRequired, TypeVar, Union
import attrs
import msgspec
from pydantic import BaseModel, Field, field_validator
from typing_extensions import TypeAliasType, TypedDict
from clusterkit import DurableEntity, Log, Rejected, TaskRun, Undo, call, now, register, saga

T = TypeVar("T")
Batch = TypeAliasType("Batch", list[T], type_params=(T,))
ByName = TypeAliasType("ByName", dict[str, T], type_params=(T,))

def by_msgspec(cls):
    decode = lambda data: msgspec.convert(data, cls)
    return register(cls, encode=msgspec.to_builtins, decode=decode)
"""

METHODS = {
    "state": """
    @call
    def put(self, n: int) -> None:
        self.state = deepcopy(make(n))  # a state must not share the default of a named tuple

    @call
    def touch(self, n: int) -> None:
        see(n, self.state)
        if isinstance(self.state, dict):
            self.state["touched"] = self.state.get("touched", 0) + 1
        elif isinstance(self.state, tuple):
            self.state = self.state._replace(touched=self.state.touched + 1)
        else:
            self.state.touched += 1
""",
    "kept": """
    @call
    def keep(self, n: int, value: {T}) -> None:
        self.state = value
""",
    "answer": """
    @call
    def give(self, n: int) -> {T}:
        return make(n)
""",
    "log": """
    history = Log({T}, version={version}, migrate=migrate)

    @call
    def append(self, n: int) -> None:
        self.history.append(make(n))
""",
    "argument": """
    @call
    def take(self, n: int, {parameters}) -> None:
        see(n, {value})
""",
    "post": """
    @call
    def receive(self, n: int, {parameters}) -> None:
        if waits(n):
            raise OSError("not yet")
        see(n, {value})
""",
    "queued": """
    @saga(public=True, queue=True)
    async def deliver(self, run: TaskRun, n: int, {parameters}) -> None:
        await run.sleep("wait", pause_of(n))
        see(n, {value})
""",
    "task": """
    @call
    async def begin(self, n: int) -> None:
        await self.work.start(n, *arguments(n))

    @saga
    async def work(self, run: TaskRun, n: int, {parameters}) -> None:
        await run.sleep("wait", pause_of(n))
        see(n, {value})
""",
    "result": """
    async def fetch(self, n: int) -> {T}:
        return make(n)

    @saga(public=True)
    async def order(self, run: TaskRun, n: int) -> None:
        value = await run.step("fetch", self.fetch, n)
        await run.sleep("wait", pause_of(n))
        see(n, value)
""",
    "undo": """
    async def quote(self, n: int) -> {T}:
        return make(n)

    async def charge(self, n: int, value: {T}) -> None: ...

    async def refund(self, step: Undo[None], n: int, value: {T}) -> None:
        see(n, value)

    @saga(public=True, undo=True)
    async def pay(self, run: TaskRun, n: int) -> None:
        value = await run.step("quote", self.quote, n)
        await run.step("charge", self.charge, n, value, undo=self.refund)
        await run.sleep("wait", pause_of(n))
        raise Rejected("sold out")
""",
}

EXTRA = """
    @call
    def {0}(self, n: {1}) -> None: ...
"""


def source_of(release):
    shape = release.shape
    parameters, value = f"value: {shape}", "value"
    if shape.style == "parameters":
        names = ", ".join(f"{one.name}={one.name}" for one in shape.members)
        parameters, value = shape.parameters(), f"dict({names})"
    words = {"T": shape, "parameters": parameters, "value": value}
    has_state = "state" in release.uses
    state, version = (f"{shape} | None", release.version) if has_state else ("int", 1)
    return "".join(
        [
            HEAD,
            *dict.fromkeys(one.definition() for one in shape.walk()),
            f"class Shop(DurableEntity[{state}], kind='shop', version={version}):\n",
            "    migrate = staticmethod(migrate)\n" * has_state,
            *(
                METHODS[u].format(version=release.version, **words)
                for u in release.uses
            ),
            *(EXTRA.format(*one) for one in release.extras),
        ]
    )


@dataclass
class Verdict:
    """What `entity check` has said."""

    passes: bool
    changes: list
    notes: list

    def allows(self, deployment):
        """Return whether it has named a way to deploy the release at once."""
        has_no_order = any("no order" in o.get("advice", "") for o in self.changes)
        is_barred = deployment == SHARED and has_no_order
        return self.passes and not (self.is_unsure or is_barred)

    @property
    def is_unsure(self):
        return any(one["first"] == "unknown" for one in self.changes)

    @property
    def orders(self):
        return {one["first"] for one in self.changes} & {HOSTS, WEB}

    def order(self):
        """Return who goes first, or None if the check leaves that open."""
        for one in self.changes:
            is_version = " of version " in one["text"] or "an entry of" in one["place"]
            if is_version and one["first"] in (HOSTS, WEB):
                return one["first"]
        return next(iter(self.orders)) if len(self.orders) == 1 else None

    def restrains(self, word, *, is_among_hosts):
        """Return whether a release must not use what the change `word`s: "gains" or "loses"."""
        is_all = is_among_hosts or len(self.orders) > 1
        return any(
            one["text"].startswith(word) and (is_all or one["first"] == "either")
            for one in self.changes
        )


@dataclass
class Outcome:
    verdict: Verdict | None = None
    faults: list = field(default_factory=list)
    is_deployed: bool = False
    is_rolled_back: bool = False


class Running:
    """A release in a simulation.

    Attributes:
        other: The release whose limits it keeps, if it has to.
        limited: The uses in which it keeps them.
    """

    def __init__(self, world, release):
        self.world, self.release, self.image = world, release, Image()
        self.other, self.limited = None, ()
        self.names = vars(self.image.module)
        self.names |= {
            name: getattr(self, name)
            for name in ("make", "arguments", "see", "migrate")
        }
        self.names |= {"pause_of": world.pauses.get, "waits": world.waits}
        with world.imports.running(self.image):
            exec(
                compile(source_of(release), MODULE, "exec", dont_inherit=True),
                self.names,
            )
        self.cls = self.names["Shop"]

    def make(self, n):
        world, shape = self.world, self.release.shape
        # A `migrate` loses what its version lacks, and that is meant.
        is_limited = world.uses[n] in self.limited or world.has_version
        other = self.other.shape if is_limited else None
        drawn = shape.draw(random.Random(f"{world.pair.seed} {n}"), other)
        value = eval(shape.source(drawn), self.names)
        is_listed = shape.style == "parameters"
        world.sent[n] = drawn if is_listed else shape.meaning(value, self.names)
        return value

    def arguments(self, n):
        value = self.make(n)
        return value if self.release.shape.style == "parameters" else [value]

    def see(self, n, value):
        world = self.world
        world.unseen.discard(n)
        try:
            got = self.release.shape.meaning(value, self.names)
        except Unmeant as error:
            world.fault(n, str(error))
        else:
            if not agree(world.sent[n], got, world.dropped):
                world.fault(n, f"{world.sent[n]} has become {got}")

    def migrate(self, old, version):
        shapes = (*self.release.earlier, self.release.shape)
        return migrated(old, shapes[version - 1], shapes[version])


class World:
    """One cluster, which gets one deploy and its rollback; see `play`."""

    def __init__(self, pair, deployment, forced_order, drains):
        self.drains = drains
        self.pair, self.deployment, self.forced_order = pair, deployment, forced_order
        self.rng, self.outcome = random.Random(f"world {pair.seed}"), Outcome()
        self.has_version = bool(pair.new.earlier)
        old, new = (
            {
                m.id
                for one in release.shape.walk()
                for m in getattr(one, "members", ())
                if isinstance(m, Member)
            }
            for release in (pair.old, pair.new)
        )
        self.dropped = old - new if self.has_version else ()  # by `migrate`, on purpose
        self.has_extras = pair.old.extras != pair.new.extras
        self.sent, self.uses, self.pauses, self.unseen = {}, {}, {}, set()
        self.numbers, self.phase, self.opens = count(), 0, {}
        self.nodes = {}

    def waits(self, n):
        return self.phase < self.opens[n]

    def fault(self, n, text):
        self.outcome.faults.append(
            f"{self.uses.get(n, n)} in phase {self.phase}: {text}"
        )

    # The processes.

    async def restart(self, name, running):
        if name in self.nodes:
            await self.sim.stop(name)
        seeds = [
            node.address for other, (node, _) in self.nodes.items() if other != name
        ]
        options = {"entities": [running.cls], "store": "db"} if name != "web" else {}
        with self.imports.running(running.image):
            node = await self.sim.start(name, seeds=seeds, **options)
        self.nodes[name] = node, running
        await self.sim.converged()

    async def check(self, running):
        node, notes, lines = self.nodes["a"][0], [], []
        output = SimpleNamespace(note=notes.append, line=lines.append, as_json=True)
        values = {"action": "check", "name": "shop", "file": f"{MODULE}:Shop"}
        to = Destination(
            address=Address(node.host, node.port),
            cookies=(b"simulated",),
            transport=self.sim.network.host("tool"),
        )
        with self.imports.running(running.image):
            async with open_client(to) as client:
                typed = Invocation(
                    values=values, client=client, timeout=5, output=output
                )
                try:
                    await _check_rows(typed, NextRelease("shop", running.cls))
                except Incomplete as error:
                    return Verdict(False, error.data.get("changes", []), notes)
        return Verdict(True, json.loads(lines[0])["data"].get("changes", []), notes)

    async def roll(self, running, first):
        names = ["a", "b"]
        if self.deployment == SEPARATE:
            names.insert({HOSTS: 2, WEB: 0}.get(first, self.rng.randrange(3)), "web")
        for name in names:
            await self.restart(name, running)
            await self.next_phase()

    async def next_phase(self):
        self.phase += 1
        await self.sim.skip(PHASE)
        await self.use_all()

    # The traffic.

    async def use_all(self):
        for name in ["web", "web"] if self.deployment == SEPARATE else ["a", "b"]:
            node, running = self.nodes[name]
            with self.imports.running(running.image):
                for use in running.release.uses + ("extras",) * self.has_extras:
                    try:
                        await self.use(node, running, use)
                    except ClusterError as error:
                        self.fault(use, repr(error))

    async def use(self, node, running, use):
        cls, n = running.cls, next(self.numbers)
        ref, phases = node.entity(cls, n), self.rng.choice((0, 1, 2, 4))
        earlier = [m for m, one in self.uses.items() if one == use and m in self.sent]
        self.uses[n], self.opens[n] = use, self.phase + phases
        self.pauses[n] = phases * PHASE
        if use not in ("state", "log", "answer", "extras"):
            self.unseen.add(n)
        match use:
            case "state":
                await ref.call(cls.put, n)
                for m in self.rng.sample(earlier, min(len(earlier), 3)):
                    await node.entity(cls, m).call(cls.touch, m)
            case "kept":
                await ref.call(cls.keep, n, running.make(n))
                for m in [n, *self.rng.sample(earlier, min(len(earlier), 2))]:
                    await node.entity(cls, m).call(cls.touch, m)
            case "log":
                await ref.call(cls.append, n)
                for m in [n, *self.rng.sample(earlier, min(len(earlier), 2))]:
                    (entry,) = await node.entity(cls, m).read(cls.history)
                    running.see(m, entry.value)
            case "answer":
                running.see(n, await ref.call(cls.give, n))
            case "argument":
                await ref.call(cls.take, n, *running.arguments(n))
            case "post":
                await ref.post(cls.receive, n, *running.arguments(n))
            case "queued":  # two runs share a line
                ref = node.entity(cls, f"line {n // 2}")
                await ref.post(cls.deliver, n, *running.arguments(n))
            case "task":
                await ref.call(cls.begin, n)
            case "result" | "undo":
                await ref.post(cls.order if use == "result" else cls.pay, n)
            case "extras":
                for name, kind in running.release.extras:
                    if (
                        use not in running.limited
                        or (name, kind) in running.other.extras
                    ):
                        await ref.call(getattr(cls, name), 1 if kind == "int" else "1")

    # The deploy.

    def limit(self, running, other, verdict, word):
        """Let a release follow the advice of the check."""
        running.other, is_shared = other, self.deployment == SHARED
        running.limited = [
            use
            for use in (*running.release.uses, "extras")
            if verdict.restrains(
                word, is_among_hosts=is_shared or use in ("post", "queued")
            )
        ]

    async def run(self, sim):
        self.sim, pair, outcome = sim, self.pair, self.outcome
        with Imports() as self.imports:
            old, new = Running(self, pair.old), Running(self, pair.new)
            for name in ["a", "b", "web"][: 2 + (self.deployment == SEPARATE)]:
                await self.restart(name, old)
            # The first check tells the old release what not to use, and the second reads its data.
            verdict = await self.check(new)
            self.limit(old, pair.new, verdict, "loses")
            self.limit(new, pair.old, verdict, "gains")
            await self.use_all()
            outcome.verdict = verdict = await self.check(new)
            if self.forced_order:
                old.limited = new.limited = ()
            elif not verdict.allows(self.deployment):
                return await self.stop()
            first = self.forced_order or verdict.order()
            await self.roll(new, first)
            outcome.is_deployed = True
            if self.drains:
                await self.drain()
            await self.roll_back(old, first)
            if pair.fills_forbidding_model() and not self.has_version:
                # docs/reference/stored-data.md has this limit: posts and tasks with such a
                # model "wait until their host has the new release".
                await self.roll(new, first)
            await self.drain()
            return await self.stop()

    async def drain(self):
        """Let all waiting work become due, and note what has not run."""
        self.phase += 10
        await self.sim.skip(10 * PHASE)
        await trio.sleep(2)
        for n in sorted(self.unseen):
            self.fault(n, "it has not run")

    async def roll_back(self, old, first):
        """Deploy the old code in the other order; as the next version if there was one."""
        pair, first = self.pair, {HOSTS: WEB, WEB: HOSTS}.get(first)
        if self.has_version:
            old = Running(
                self, replace(pair.old, earlier=(pair.old.shape, pair.new.shape))
            )
            old.other = pair.new
            verdict = await self.check(old)
            if not verdict.allows(self.deployment):
                return
            self.limit(old, pair.new, verdict, "gains")
            self.limit(self.nodes["a"][1], pair.old, verdict, "loses")
            first = verdict.order()
        await self.roll(old, first)
        self.outcome.is_rolled_back = True

    async def stop(self):
        for name in self.nodes:
            await self.sim.crash(name)


def play(pair, deployment, forced_order=None, *, drains=False):
    """Return the outcome of a deploy. With an order, it ignores the check.

    With `drains`, the new release must finish all waiting work before its rollback.
    """
    world = World(pair, deployment, forced_order, drains)
    simulate(world.run, seed=pair.seed)
    return world.outcome
