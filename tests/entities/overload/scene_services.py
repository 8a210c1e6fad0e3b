"""Runs a drawn row of scenes in virtual time."""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import count

import trio

from clusterkit import Limit, TaskRun, call, cast, saga
from clusterkit.errors import CallTimeout, ClusterError
from tests.entities.overload.mixed_services import GATHER, SLEEP, Core, running
from tests.entities.overload.services import PATIENCE, class_of, members_down_in, named

TIMEOUT, OVERLOAD_TIMEOUT = 5, 2
"""Seconds for a call. Those of an overload have less, so that a short one causes refusals."""


@dataclass
class Record:
    """A job is the number of its scene, and its own. Times count from the program's start."""

    ended: dict = field(default_factory=dict)
    failed: dict = field(default_factory=dict)
    ran: Counter = field(default_factory=Counter)
    """By scene, job, hop and branch of the fan-out."""
    holds: list = field(default_factory=list)
    """The start, the end and the scene of each computation."""
    members_down: int = 0


class Service:
    def __init__(self, program):
        self.program, self.record, self.cores = program, Record(), {}
        self.limit, bodies = Limit("all", concurrency=program.slots), defaultdict(dict)
        for scene in program.scenes:
            for depth, hop in enumerate(scene.hops):
                way = "call" if depth else scene.way
                bodies[hop.kind] |= self._methods_of(hop, way)
        self.classes = {kind: class_of(kind, body) for kind, body in bodies.items()}

    def now(self):
        return self.clock.current_time() - self.zero

    # The entities.

    def _methods_of(service, hop, way):  # noqa: N805
        async def handler(self, place: list[int]) -> None:
            if hop.kind.is_durable:
                self.state += 1
            await service.work(self.node, *place)

        async def handle_info(self, message):
            await handler(self, message)

        async def handle_reminder(self, reminder):
            await handler(self, [*map(int, reminder.name.split())])

        async def plan(self, place: list[int]) -> None:
            delay = service.program.scenes[place[0]].delay
            if way == "timer":
                self.send_after(delay, place)
            else:
                await self.remind(" ".join(map(str, place)), after=delay)

        async def limited(self, run: TaskRun, place: list[int]) -> None:
            async def step() -> None:
                await service.work(self.node, *place)

            await run.step("work", step, limit=service.limit)

        mark, function, others = {
            "call": (call(concurrent=hop.is_concurrent), handler, {}),
            "cast": (cast, handler, {}),
            "post": (call, handler, {}),
            "timer": (call, plan, {"handle_info": handle_info}),
            "reminder": (call, plan, {"handle_reminder": handle_reminder}),
            "saga": (saga(public=True, queue=True), limited, {}),
        }[way]
        name = method_name(hop, way)
        return {name: mark(named(function, name))} | others

    async def work(self, node, number, job, depth, branch):
        """Do the work of one hop, and call the next."""
        scene, branches = self.program.scenes[number], count()
        hop, *rest = scene.hops[depth:]
        sleep, core = SLEEP[hop.kind.loop], self.cores[node.name]

        async def call_next():
            await self.send(node, "call", number, job, depth + 1, next(branches))

        self.record.ran[number, job, depth, branch] += 1
        if hop.wait:
            await sleep(hop.wait)
        if hop.cost:
            start = core.free_at - self.zero if core.free_at else self.now()
            self.record.holds.append((start, start + hop.cost, number))
            core.compute(hop.cost)
            await sleep(hop.upload)
        if len(rest) == 1 and scene.width > 1:
            await GATHER[hop.kind.loop](call_next, scene.width)
        elif rest:
            await call_next()
        if not depth and scene.way != "call":
            self.record.ended[number, job] = self.now()

    # The callers.

    async def send(self, node, way, number, job, depth=0, branch=0):
        scene = self.program.scenes[number]
        hop, *rest = scene.hops[depth:]
        index = job if rest else job * scene.width + branch
        key = index % scene.keys if scene.keys else f"{index} of {number}"
        cls = self.classes[hop.kind]
        # Each level of a chain has its own keys, so calls form no cycle.
        ref = node.entity(cls, f"{len(rest)} {key}")
        ref = ref.within(OVERLOAD_TIMEOUT if scene.is_overload else TIMEOUT)
        verb = {"cast": ref.cast, "post": ref.post, "saga": ref.post}.get(way, ref.call)
        try:
            await verb(
                getattr(cls, method_name(hop, way)), [number, job, depth, branch]
            )
        except CallTimeout as error:
            self.record.failed[number, job] = "halfway" if depth else error.outcome
        except ClusterError as error:
            self.record.failed[number, job] = repr(error)[:80]
        else:
            if not depth and way == "call":
                self.record.ended[number, job] = self.now()

    async def run(self, sim):
        scenes, record, seeds = self.program.scenes, self.record, []
        options = {"entities": [*self.classes.values()], "store": "db"}
        for name in "xyz"[: self.program.hosts]:
            seeds.append((await sim.start(name, seeds=seeds[:1], **options)).address)
            self.cores[name] = Core(sim, name)
        web = await sim.start("web", seeds=seeds)
        await sim.converged()
        for cls in self.classes.values():
            await web.entity(cls, "first").call(cls.ping)
        self.clock, self.zero = trio.lowlevel.current_clock(), trio.current_time()
        jobs = sorted(
            (due, number, job)
            for number, scene in enumerate(scenes)
            for job, due in enumerate(scene.dues)
        )
        async with running(self.cores.values()) as nursery:
            for due, number, job in jobs:
                if due > self.now():
                    await trio.sleep_until(self.zero + due)
                nursery.start_soon(self.send, web, scenes[number].way, number, job)
            with trio.move_on_after(PATIENCE):
                while len(record.ended | record.failed) < len(jobs):
                    await trio.sleep(0.5)


def method_name(hop, way):
    """Calls and posts share a handler."""
    return hop.name if way in ("call", "post") else f"{way}_{hop.name}"


def play_program(program):
    """Return the record of a program."""
    service = Service(program)
    service.record.members_down = members_down_in(service.run, program.seed)
    return service.record
