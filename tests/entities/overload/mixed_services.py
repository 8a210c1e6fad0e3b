"""Runs a drawn mix in virtual time. This module also runs on the latest releases."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import count

import trio

import clusterkit
from clusterkit import TaskRun, call, cast, saga
from clusterkit.errors import CallTimeout, ClusterError
from tests.entities.overload.busy_hosts import hold
from tests.entities.overload.drawn_mixes import HOSTS, OTHER_HOST
from tests.entities.overload.services import PATIENCE, class_of, members_down_in, named

PREPARATION = 2
"""Seconds in which the background work is planned, before the mix begins."""

PAUSE = 1
"""Seconds for which a caller that keeps calls open pauses after a failure."""


class Limiter(clusterkit.Entity, kind="limiter"):
    """Makes a host of the node that sends."""


@dataclass
class Call:
    flow: str
    due: float
    ended: float | None = None
    outcome: str | None = None
    """`answered`, `halfway` if a nested call has failed, that of a timeout, or an error."""
    ran: Counter = field(default_factory=Counter)
    """By hop."""


@dataclass
class Record:
    """Times count from the mix's start."""

    calls: list[Call] = field(default_factory=list)
    pieces: dict = field(default_factory=lambda: defaultdict(list))
    """When each piece of background work has run, by its chore, key and number."""
    members_down: int = 0


class Core:
    """The processor of one of several hosts, which is paused while it computes.

    `hold` is closer to a real loop, but would make the hosts share one processor.
    """

    def __init__(self, sim, name):
        self.sim, self.name, self.free_at = sim, name, None
        self.idle = trio.lowlevel.ParkingLot()

    def compute(self, seconds):
        if self.free_at is None:
            self.sim.pause(self.name)
            self.free_at = trio.current_time()
            self.idle.unpark()
        self.free_at += seconds

    async def wait(self):
        while self.free_at is not None:
            await trio.sleep_until(max(self.free_at, trio.current_time()) + 1e-6)

    async def run(self):
        while True:
            await self.idle.park()
            while trio.current_time() < self.free_at:
                await trio.sleep_until(self.free_at)
            self.free_at = None
            self.sim.resume(self.name)


@asynccontextmanager
async def running(cores):
    """Let cores compute during the block. Yield a nursery, which is cancelled at its end."""
    async with trio.open_nursery() as nursery:
        for core in cores:
            nursery.start_soon(core.run)
        yield nursery
        nursery.cancel_scope.cancel()
    for core in cores:
        core.compute = lambda _: None
        core.sim.resume(core.name)


async def on_trio(function, width):
    async with trio.open_nursery() as nursery:
        for _ in range(width):
            nursery.start_soon(function)


async def on_asyncio(function, width):
    await asyncio.gather(*(function() for _ in range(width)))


SLEEP = {"trio": trio.sleep, "asyncio": asyncio.sleep}
GATHER = {"trio": on_trio, "asyncio": on_asyncio}


class Service:
    def __init__(self, mix):
        self.mix, self.record, self.cores = mix, Record(), {}
        self.numbers, bodies = defaultdict(count), defaultdict(dict)
        for flow in mix.flows:
            for hop, following in zip(flow.hops, (*flow.hops[1:], None), strict=True):
                bodies[hop.kind][hop.name] = self._handler_of(hop, following)
        if fan := mix.costly.fan:
            bodies[fan.kind] |= self._methods_of_fan(fan)
        for chore in mix.chores:
            bodies[chore.kind] |= self._methods_of_chore(chore)
        self.classes = {kind: self._class_of(kind, bodies[kind]) for kind in bodies}

    def now(self):
        return self.clock.current_time() - self.zero

    def until(self, due):
        return max(due - self.now(), 0)

    def note(self, *piece):
        self.record.pieces[piece].append(self.now())

    # The entities.

    def _class_of(service, kind, body):  # noqa: N805
        async def handle_info(self, message):
            if message == "fan":
                await service.keep_open([self.node], kind.loop)
                return
            service.note("timer", self.key, message)
            if message + 1 < len(self.dues):
                self.send_after(service.until(self.dues[message + 1]), message + 1)

        return class_of(kind, body | {"handle_info": handle_info})

    def _handler_of(service, hop, following):  # noqa: N805
        sleep = SLEEP[hop.kind.loop]

        async def handler(self, number: int) -> bool:
            service.record.calls[number].ran[hop.name] += 1
            if hop.kind.is_durable:
                self.state += 1
            if hop.wait:
                await sleep(hop.wait)
            if hop.cost and service.cores:
                service.cores[self.node.name].compute(hop.cost)
                await sleep(0)
            elif hop.cost:
                hold(hop.cost)
            if hop.upload:
                await sleep(hop.upload)
            try:
                return not following or await service.call(
                    self.node, following, f"behind {self.key}", number
                )
            except ClusterError:
                return False

        return call(concurrent=hop.is_concurrent)(named(handler, hop.name))

    def _methods_of_fan(service, fan):  # noqa: N805
        async def fan_out(self) -> None:
            if fan.way == "timer":
                self.send_after(0.01, "fan")
            else:
                await service.keep_open([self.node], fan.kind.loop)

        return {"fan_out": (cast if fan.way == "cast" else call)(fan_out)}

    def _methods_of_chore(service, chore):  # noqa: N805
        async def timer(self, dues: list[float]) -> None:
            self.dues = dues
            self.send_after(service.until(dues[0]), 0)

        async def reminders(self, dues: list[float]) -> None:
            for number, due in enumerate(dues):
                await self.remind(str(number), after=service.until(due))

        async def handle_reminder(self, reminder):
            service.note(chore.name, self.key, int(reminder.name))

        async def posted(self, number: int) -> None:
            self.state += 1
            service.note(chore.name, self.key, number)

        async def step(key: str, number: int) -> None:
            service.note(chore.name, key, number)

        async def steps(self, run: TaskRun, dues: list[float]) -> None:
            for number, due in enumerate(dues):
                await run.sleep(f"until {number}", service.until(due))
                await run.step(f"step {number}", step, self.key, number)

        mark, function = {
            "timer": (call, timer),
            "reminder": (call, reminders),
            "post": (call, posted),
            "saga": (saga(public=True), steps),
        }[chore.way]
        name = f"begin_{chore.name}"
        methods = {name: mark(named(function, name))}
        if chore.way == "reminder":
            methods["handle_reminder"] = handle_reminder
        return methods

    # The callers.

    async def call(self, node, hop, key, number, timeout=5):
        cls = self.classes[hop.kind]
        ref = node.entity(cls, key).within(timeout)
        return await ref.call(getattr(cls, hop.name), number)

    async def send(self, nodes, flow, due, key=None):
        """Make a call of a flow from one of the nodes; return whether it was answered."""
        number, turn = len(self.record.calls), next(self.numbers[flow.name])
        self.record.calls.append(made := Call(flow.name, due))
        node = nodes[turn % len(nodes)]
        if key is None:
            key = turn % flow.keys if flow.keys else turn
        if len(nodes) > 1:  # a view runs in the loop of its host
            await self.cores[node.name].wait()
        try:
            is_whole = await self.call(
                node, flow.hops[0], f"{flow.name} {key}", number, flow.timeout
            )
            made.outcome = "answered" if is_whole else "halfway"
        except CallTimeout as error:
            made.outcome = error.outcome
        except Exception as error:  # the laws report it
            made.outcome = repr(error)[:80]
        made.ended = self.now()
        return made.outcome == "answered"

    async def keep_open(self, nodes, loop):
        flow, end, callers = self.mix.costly, self.mix.end, count()

        async def caller():
            key = next(callers) % flow.keys if flow.keys else None
            while self.now() < end:
                if not await self.send(nodes, flow, self.now(), key):
                    await SLEEP[loop](PAUSE)
                if flow.in_waves:
                    break

        while self.now() < end:
            await GATHER[loop](caller, flow.width)

    async def begin_costly(self, nodes):
        if fan := self.mix.costly.fan:
            cls = self.classes[fan.kind]
            ref = nodes[0].entity(cls, "fan").within(PATIENCE)
            verb = {"cast": ref.cast, "post": ref.post}.get(fan.way, ref.call)
            await verb(cls.fan_out)
        elif self.mix.costly.width:
            await self.keep_open(nodes, "trio")

    async def begin_chore(self, node, chore, key, argument):
        cls = self.classes[chore.kind]
        ref = node.entity(cls, f"{chore.name} {key}").within(PATIENCE)
        verb = ref.post if chore.way in ("post", "saga") else ref.call
        await verb(getattr(cls, f"begin_{chore.name}"), argument)

    async def post(self, node, chore, key):
        for number, due in enumerate(self.mix.dues_of(chore, key)):
            await trio.sleep_until(self.zero + due)
            await self.begin_chore(node, chore, key, number)

    # The run.

    async def start_nodes(self, sim):
        """Return the nodes that send the calls, and a node that never computes."""
        mix, classes, hosts = self.mix, [*self.classes.values()], []
        first = self.classes[mix.costly.hops[0].kind]
        split = [[first], [cls for cls in classes if cls is not first]]
        for number, name in enumerate("xy"[: mix.hosts]):
            entities = split[number] if mix.is_split else classes
            seeds = [host.address for host in hosts]
            hosts.append(
                await sim.start(name, entities=entities, store="db", seeds=seeds)
            )
            if mix.hosts > 1:
                self.cores[name] = Core(sim, name)
        entities = [Limiter] * (mix.sender == OTHER_HOST)
        web = await sim.start("web", seeds=[hosts[0].address], entities=entities)
        await sim.converged()
        for cls in classes:
            await web.entity(cls, "first").call(cls.ping)
        return hosts if mix.sender == HOSTS else [web], web

    def is_over(self):
        mix, record = self.mix, self.record
        due = (mix.dues_of(c, key) for c in mix.chores for key in range(c.keys))
        is_done = len(record.pieces) == sum(map(len, due))
        return is_done and all(made.outcome for made in record.calls)

    async def run(self, sim):
        mix, (senders, web) = self.mix, await self.start_nodes(sim)
        self.clock = trio.lowlevel.current_clock()
        self.zero = trio.current_time() + PREPARATION
        async with running(self.cores.values()) as nursery:
            for chore in mix.chores:
                for key in range(chore.keys):
                    if chore.way == "post":
                        nursery.start_soon(self.post, web, chore, key)
                    else:
                        dues = mix.dues_of(chore, key)
                        nursery.start_soon(self.begin_chore, web, chore, key, dues)
            await trio.sleep_until(self.zero)
            nursery.start_soon(self.begin_costly, senders)
            for due, flow in sorted((d, f) for f in mix.flows for d in f.dues):
                if due > self.now():
                    await trio.sleep_until(self.zero + due)
                nursery.start_soon(self.send, senders, flow, due)
            await trio.sleep_until(self.zero + mix.end)
            await trio.sleep(0.001)  # so that the last call has begun
            with trio.move_on_after(PATIENCE):
                while not self.is_over() or any(c.free_at for c in self.cores.values()):
                    await trio.sleep(0.5)


def play_mix(mix):
    """Return the record of a mix."""
    service = Service(mix)
    service.record.members_down = members_down_in(service.run, mix.seed)
    return service.record
