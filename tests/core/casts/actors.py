"""Turns the workers of a program into classes, on trio or on asyncio."""

from __future__ import annotations

import asyncio
from math import inf

import trio

import clusterkit
from clusterkit import aio, call, cast, later, stream
from clusterkit.errors import CallTimeout
from tests.core.casts.ledger import Life, Sender
from tests.core.casts.programs import BEAT, DESK, ECHO, ECHO_TIME, SPIN, numbered

CALL_TIMEOUT = 120.0
"""Longer than all the work in front of any call."""

TOLERANT = (1000, 1.0)
"""The intensity of an actor whose program crashes it at will."""


class PoisonError(Exception):
    """A crash that the program asks for."""


class Recorded:
    """An actor that writes into a ledger."""

    ledger = label = None

    def begin_life(self, copy=0):
        run = self.ledger.run_of(self.node.name)
        self.life = Life(self.label, run, self.ledger.now(), copy=copy)
        self.ledger.lives.append(self.life)

    def sender(self, code, cause=None):
        return Sender(self.label, self.life.run, code, self.life, cause)

    async def send(self, sender, to, event, *args, size=0, laps=0):
        program, turn = self.ledger.program, sender.cause.turn if sender.cause else 0
        address = program.address(to, program.copy_for(to, turn))
        with self.ledger.casting(sender, to, event, size, laps, turn) as made:
            await self.node.cast(address, event, made.number, bytes(size), *args)
        return made


class Echo(Recorded, clusterkit.GenServer):
    async def init(self):
        self.begin_life()

    @cast(concurrent=True)
    async def bounce(self, number, _data, desk):
        with self.ledger.handling(number, self.life) as this:
            await trio.sleep(ECHO_TIME)
            await self.send(self.sender("cast", this), desk, "answer")


class Desk(Recorded, clusterkit.GenServer):
    async def init(self):
        self.begin_life()
        self.promises = {}

    @call
    async def ask(self):
        echo = self.ledger.program.echo_for(self.node.name)
        asked = await self.send(self.sender("call"), echo, "bounce", self.label)
        if asked.error:
            return None
        self.promises[asked] = self.caller
        return later()

    @cast
    def answer(self, number, _data):
        with self.ledger.handling(number, self.life) as this:
            if caller := self.promises.pop(this.sender.cause, None):
                caller.reply(None)

    @call
    def hang(self):
        return later()


class Worker(Recorded):
    """The methods of all workers; `worker_class` marks the handlers."""

    spec = sleep = None
    value = ()

    async def init(self):
        name = self.name if self.spec.node else self.key
        self.begin_life(int(name.partition("-")[2] or 0))
        spec, life = self.spec, self.life
        self.ledger.tell(spec.name, "runs init on", life.run.node)
        lives = [one for one in self.ledger.lives if one.actor == spec.name]
        if spec.bad_init and sum(one.run is life.run for one in lives) == 2:
            life.crashed = life.began
            raise PoisonError
        own = [one for one in lives if one.copy == life.copy]
        if spec.opening and len(own) == 1 + spec.has_faults:
            life.opening = spec.opening
            await self.sleep(spec.opening)
        if spec.loop == "init" and not self.ledger.is_over:
            await self.send(self.sender("init"), spec.name, "spin")
        elif spec.loop:
            self.send_after(0.1, "spin")
        if spec.timer:
            self.send_after(0.0001, "tick")  # after the other actors, before the ring
        if spec.beats:
            self.send_after(BEAT, "beat")

    async def handle_info(self, message):
        if message == "beat":
            self.life.beaten = self.ledger.now()
            self.send_after(BEAT, "beat")
        elif message == "spin":
            if not self.ledger.is_over:
                await self.send(self.sender("timer"), self.spec.name, "spin")
        elif message != "tick":
            message.reply(None)
        elif not self.ledger.is_over:
            for to in self.spec.to if self.ledger.is_loaded else ():
                await self.send(self.sender("timer"), to, "put")
            self.send_after(self.spec.timer, "tick")

    async def put(self, number, data):
        spec, ledger = self.spec, self.ledger
        with ledger.handling(number, self.life) as this:
            assert data == bytes(this.size)
            nth, sender = ledger.begun[spec.name], self.sender("cast", this)
            ledger.begun[spec.name] += 1
            if spec.seconds:
                await self.sleep(spec.seconds)
            if nth in spec.poison:
                raise PoisonError
            if spec.outage and spec.outage[0] <= ledger.now() < spec.outage[1]:
                await self.time_out()
            if spec.calls:
                address = ledger.program.address(spec.calls)
                with ledger.calling(sender, spec.calls) as this.call:
                    await self.node.call(address, "ask", timeout=CALL_TIMEOUT)
            if spec.back and this.laps:
                await self.send(sender, spec.back, "put", laps=this.laps - 1)
            for to in spec.to:
                await self.send(sender, to, "put", size=this.size, laps=this.laps)
            if nth in spec.exits:
                ledger.tell(spec.name, "exits")
                self.life.exited = min(self.life.exited, ledger.now())
                self.exit()
            self.value += (f"cast {number}",)

    async def order(self, number):
        this = self.ledger.calls[number]
        this.life, this.begun = self.life, self.ledger.now()
        await self.sleep(this.waits or self.spec.seconds)
        for to in self.spec.to:
            await self.send(self.sender("call", this), to, "put")
        self.value += (f"order {number}",)

    async def request(self, number):
        await Worker.order(self, number)

    def read(self):
        return list(self.value)

    def take(self, value):
        self.value = tuple(value)

    async def time_out(self):
        try:
            await self.node.call(DESK, "hang", timeout=0.05)
        except CallTimeout:
            self.ledger.tell(self.label, "meets the outage")
            raise

    async def spin(self, number, _data):
        with self.ledger.handling(number, self.life) as this:
            await self.sleep(SPIN)
            if not self.ledger.is_over:
                await self.send(self.sender("cast", this), self.spec.name, "spin")

    async def ask(self):
        if self.spec.later:
            self.send_after(0.1, self.caller)
            return later()
        return None

    async def watch(self):
        while not self.ledger.is_over:
            yield None
            await self.sleep(1)

    async def say_farewell(self, _reason):
        ledger, node = self.ledger, self.life.run.node
        if self.life.run.ending == inf:
            return
        ledger.tell(self.label, "runs terminate")
        self.life.farewell, sender = "begun", self.sender("terminate")
        if self.spec.closing:
            await self.sleep(self.spec.closing)
        if self.spec.farewell == ECHO:
            echo = ledger.program.echo_for(node)
            asked = await self.send(sender, echo, "bounce", f"{DESK}@{node}")
            while not asked.error and not self.is_answered(asked):
                await self.sleep(0.1)
        else:
            await self.send(sender, self.spec.farewell, "put")
        self.life.farewell, self.life.closed = "done", ledger.now()

    def is_answered(self, asked):
        casts = self.ledger.casts.values()
        return any(one.sender.cause is asked and one.outcome == "done" for one in casts)


def show(entity):
    return entity.read()


def worker_class(spec, ledger):
    front = aio if spec.on_asyncio else clusterkit
    body = {
        "ledger": ledger,
        "spec": spec,
        "label": spec.name,
        "mailbox": spec.mailbox,
        "sleep": staticmethod(asyncio.sleep if spec.on_asyncio else trio.sleep),
        "put": cast(concurrent=spec.concurrent)(Worker.put),
        "spin": cast(Worker.spin),
        "ask": call(Worker.ask),
        "order": call(Worker.order),
    }
    if spec.has_value:
        body |= {"dump": Worker.read, "load": Worker.take, "show": call(show)}
    if any(s.waits and s.to == spec.name for s in ledger.program.sources):
        body["request"] = call(concurrent=True)(Worker.request)
    if any(s.does == "stream" and s.to == spec.name for s in ledger.program.sources):
        body["watch"] = stream(Worker.watch)
    if spec.farewell:
        body["terminate"] = Worker.say_farewell
    if (spec.has_faults or spec.bad_init) and not spec.fragile:
        body["intensity"] = TOLERANT
    base = front.GenServer if spec.node else front.Entity
    keywords = {"keep_casts": True} if spec.keep else {}
    return type(spec.name, (Worker, base), body, **keywords)


def options_of(node, ledger):
    """Return the actors and entities of a node, as options of `create_cluster`."""
    program, actors, children = ledger.program, {}, {}
    if any(
        spec.farewell == ECHO or spec.calls.startswith(DESK) or spec.outage
        for spec in program.actors
    ):
        for name, base in ((ECHO, Echo), (DESK, Desk)):
            body = {"ledger": ledger, "label": f"{name}@{node}"}
            actors[name] = type(name, (base,), body)
    for spec in program.actors:
        if spec.node == node and not spec.is_late:
            group = children if spec.supervised else actors
            names = (numbered(spec.name, copy) for copy in range(spec.copies))
            group |= dict.fromkeys(names, worker_class(spec, ledger))

    class Parent(clusterkit.Supervisor):
        strategy = program.strategy

        async def init(self):
            for name, child in children.items():
                await self.start_child(name, child)

    if children:
        actors["parent"] = Parent
    kinds = {s.name: worker_class(s, ledger) for s in program.actors if not s.node}
    if not kinds or node not in program.hosts:
        return {"actors": actors}
    store = {"store": "db"} if program.store else {}
    return {"actors": actors, "entities": kinds, **store}
