"""Runs a drawn load in virtual time. This module also runs on the latest releases."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass, field
from logging.handlers import BufferingHandler
from math import inf
from types import new_class
from unittest.mock import patch

import trio

import clusterkit
from clusterkit import TaskRun, aio, call, cast, saga, task
from clusterkit.errors import CallTimeout
from clusterkit.testing import simulate
from tests.entities.overload.busy_hosts import Shop, hold
from tests.entities.overload.drawn_loads import CALLS, LATENCY_SECONDS

TAKE = "clusterkit.entities.admission.admission.Admission.take"

PATIENCE = 150
"""Seconds after the last arrival at which open work counts as lost."""


@dataclass
class Record:
    """What has happened to the jobs, by their numbers. Times count from the load's start."""

    ended: dict = field(default_factory=dict)
    failed: dict = field(default_factory=dict)
    ran: Counter = field(default_factory=Counter)
    """By job and step."""
    holds: list = field(default_factory=list)
    """The start, the seconds and the job of each computation, also of an empty one."""
    longest_pause: float = 0.0
    members_down: int = 0


def named(function, name):
    """Make a closure look like a function that was written on its own."""
    function.__code__ = function.__code__.replace(co_name=name, co_qualname=name)
    function.__name__ = function.__qualname__ = name
    return function


def class_of(kind, methods):
    """Return the class of a kind, with these methods and a call `ping` that does nothing."""

    def ping(self) -> None:
        pass

    body = methods | {"ping": call(ping)}
    module = aio if kind.loop == "asyncio" else clusterkit
    base = module.DurableEntity[int] if kind.is_durable else module.Entity
    return new_class(kind.name, (base,), {"kind": kind.name}, lambda n: n.update(body))


class Service:
    def __init__(self, load):
        self.load, self.record, self.zero = load, Record(), 0.0
        kinds = dict.fromkeys(work.kind for work in load.works)
        self.classes = {kind: self._class_of(kind) for kind in kinds}

    def now(self):
        return self.clock.current_time() - self.zero

    def compute(self, number, seconds):
        self.record.holds.append((self.now(), seconds, number))
        hold(seconds)

    async def wait(self, work, seconds):
        if seconds:
            await (asyncio if work.kind.loop == "asyncio" else trio).sleep(seconds)

    async def piece(self, number, step=0):
        work = self.load.jobs[number].work
        self.record.ran[number, step] += 1
        await self.wait(work, work.wait)
        self.compute(number, work.cost)

    async def turn(self, entity, number):
        work = self.load.jobs[number].work
        if work.kind.is_durable and work.way != "read":
            entity.state += 1
        await self.piece(number)
        if work.way not in CALLS:
            self.record.ended[number] = self.now()

    def _class_of(service, kind):  # noqa: N805
        async def handle_info(self, message):
            await service.turn(self, message)

        async def handle_reminder(self, reminder):
            await service.turn(self, int(reminder.name))

        body = {"handle_info": handle_info}
        for work in service.load.works:
            if work.kind == kind:
                body |= service._methods_of(work)
                if work.way == "reminder":
                    body["handle_reminder"] = handle_reminder
        return class_of(kind, body)

    def _methods_of(service, work):  # noqa: N805
        """Return the handler that has the work's name, and the methods behind it."""
        name, inner = work.name, f"{work.name}_inner"

        async def handler(self, number: int) -> None:
            await service.turn(self, number)

        def plain(self, number: int) -> None:
            if work.kind.is_durable:
                self.state += 1
            service.record.ran[number, 0] += 1
            service.compute(number, work.cost)

        async def begin(self, number: int) -> None:
            if work.way == "nested":
                other = self.node.entity(type(self), f"behind {self.key}")
                await other.within(service.load.timeout).call(methods[inner], number)
            elif work.way == "timer":
                self.send_after(work.delay, number)
            elif work.way == "reminder":
                await self.remind(str(number), after=work.delay)
            else:
                self.number = number
                await getattr(self, inner).start()

        async def pause(self, run: TaskRun) -> None:
            await service.wait(work, work.delay)

        async def hook(self, run: TaskRun) -> None:
            await service.turn(self, self.number)

        async def steps(self, run: TaskRun, number: int) -> None:
            if work.delay:
                await run.sleep("together", work.delay)
            for function in functions:
                await run.step(function.__name__, function, number)
                service.compute(number, work.between)
            service.record.ended.setdefault(number, service.now())

        functions = [service._step_of(work, step) for step in range(work.steps)]
        mark, function = {
            "call": (call, handler),
            "def": (call, plain),
            "read": (call(read_only=True), handler),
            "cast": (cast, handler),
            "post": (call, handler),
            "saga": (saga(public=True), steps),
        }.get(work.way, (call, begin))
        methods = {name: mark(named(function, name))}
        if work.way == "nested":
            methods[inner] = call(named(handler, inner))
        elif work.way == "hook":
            methods[inner] = task(named(pause, inner))
            methods[f"{name}_ended"] = methods[inner].ended(
                named(hook, f"{name}_ended")
            )
        return methods

    def _step_of(self, work, step):
        async def function(number: int) -> None:
            await self.piece(number, step)

        return named(function, f"{work.name}_step_{step}")

    async def send(self, web, number):
        _, work, key = self.load.jobs[number]
        cls = self.classes[work.kind]
        ref = web.entity(cls, key).within(self.load.timeout)
        verb = {"cast": ref.cast, "post": ref.post, "saga": ref.post}
        try:
            await verb.get(work.way, ref.call)(getattr(cls, work.name), number)
        except CallTimeout as error:
            self.record.failed[number] = error.outcome
        except Exception as error:  # the laws report it
            self.record.failed[number] = repr(error)[:80]
        else:
            if work.way in CALLS:
                self.record.ended[number] = self.now()

    async def slow_down(self, store):
        for number, seconds in enumerate(self.load.latencies):
            await trio.sleep_until(self.zero + number * LATENCY_SECONDS)
            store.latency(seconds)

    async def run(self, sim):
        load, record, watcher = self.load, self.record, Shop()
        host = await sim.start("host", entities=[*self.classes.values()], store="db")
        web = await sim.start("web", seeds=[host.address])
        await sim.converged()
        for cls in self.classes.values():
            await web.entity(cls, "first").call(cls.ping)
        sim.store("db").capacity(load.store_capacity)
        self.clock, self.zero = trio.lowlevel.current_clock(), trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.slow_down, sim.store("db"))
            if load.times:
                nursery.start_soon(watcher.watch_loop)
            for due, number in sorted((job.due, n) for n, job in enumerate(load.jobs)):
                if due > self.now():
                    await trio.sleep_until(self.zero + due)
                nursery.start_soon(self.send, web, number)
            with trio.move_on_after(PATIENCE):
                while len(record.ended | record.failed) < len(load.jobs):
                    await trio.sleep(0.5)
            nursery.cancel_scope.cancel()
        record.longest_pause = watcher.longest_pause
        sim.store("db").latency(0.002)
        await trio.sleep(5)  # work that runs again would do so now


def members_down_in(run, seed):
    """Simulate a run; return how often a member was found to be down."""
    log = BufferingHandler(inf)
    with ExitStack() as stack:
        logging.getLogger("clusterkit").addHandler(log)
        stack.callback(logging.getLogger("clusterkit").removeHandler, log)
        simulate(run, seed=seed)
    return sum("member_down" in record.getMessage() for record in log.buffer)


def play(load):
    """Return the record of a load."""
    service = Service(load)
    service.record.members_down = members_down_in(service.run, load.seed)
    return service.record


def play_without_admission(load, player=play):
    with patch(TAKE, lambda _, lane, rows=None: lane):
        return player(load)
