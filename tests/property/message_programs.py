"""Random programs of calls and casts, and a player that records all they cause.

A shortcut may change which task runs first within one instant. The programs do not depend
on that: each step begins at an instant of its own, and has one sender and one target.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Coroutine
from contextvars import ContextVar
from dataclasses import dataclass, replace
from itertools import zip_longest
from math import inf
from random import Random
from typing import ClassVar
from unittest.mock import patch

import trio
import trio.lowlevel

from clusterkit import (
    Entity,
    GenServer,
    Middleware,
    Rejected,
    call,
    cast,
    later,
    shortcuts,
)
from clusterkit.errors import ClusterError
from clusterkit.testing import MemoryNetwork
from clusterkit.testing.route import Route
from clusterkit.testing.virtual_clock import SimScheduler, scheduled_by
from tests.unit.nodes import on_network, virtual

START = 1.0  # until then the nodes start and meet

# No sum of a few of these times is equal to another one, so no two timers end together.
LATENCY, WORK, PROMISE, TIMEOUT, PATIENCE = 0.00731, 0.03137, 0.05393, 0.04219, 0.02357
BUSY_WAIT, CALL_TIMEOUT, PAUSE = 0.11003, 0.47017, 0.17041

STYLES = ("plain", "serial", "concurrent")
POLICIES = ("wait", "raise", "drop_oldest")
TARGETS = ("x", "y", "entity/1", "entity/2")
FITTING = ("two", "keyword", "mixed")
MISFITS = ("too many", "unknown", "wrong verb", "object")
COUNTERS = (
    "pending_calls",
    "dropped",
    "busy",
    "late_replies",
    "undelivered",
    "refused",
)
OWNER = ContextVar("owner", default=None)


@dataclass(frozen=True)
class Send:
    """Some messages that are alike."""

    verb: str  # call, cast, cast_nowait; or crowd, for calls that do not wait in turn
    style: str = "plain"
    deed: str = "answer"
    form: str = "positional"
    times: int = 1
    odd: tuple[int, str] | None = None  # one of them has another deed
    limit: str | None = None  # timeout, cancel, or cancelled beforehand


@dataclass(frozen=True)
class Step:
    """What one task does. It may first pause its target for a while."""

    at: float
    sender: str
    target: str
    sends: tuple[Send, ...]
    pauses: bool = False


@dataclass(frozen=True)
class Program:
    steps: tuple[Step, ...]
    mailbox: int = 8192
    policy: str = "wait"
    outbox: tuple[int, str] | None = None
    middleware: str | None = None  # incoming, sampled or both


def random_program(seed):
    rng, deeds = Random(seed), list(DEEDS)

    def mostly(usual, others, share=0.7):
        return usual if rng.random() < share else rng.choice(others)

    def send(sender, target):
        verb = rng.choice(("call", "call", "cast", "cast", "cast_nowait", "crowd"))
        if verb == "crowd" and (sender == "b" or "/" in target):
            verb = "call"  # within a node, the order of tasks would decide
        style = mostly("plain", STYLES, 0.4)
        times = mostly(1, (2, 5, 12, 40) if "cast" in verb else (2, 4), 0.3)
        if "cast" in verb:
            times = mostly(times, (300,), 0.98)
        elif verb == "crowd" and style != "plain":
            # Plain calls that a shortcut answers at once would not fill the mailbox.
            times = mostly(times, (40,))
        return Send(
            verb,
            style,
            mostly("answer", deeds, 0.8 if times > 1 else 0.3),
            mostly("positional", rng.choice((FITTING, MISFITS)), 0.6),
            times,
            mostly(None, [(rng.randrange(times), rng.choice(deeds))], 0.5),
            mostly(None, ("timeout", "cancel", "cancelled"), 0.8),
        )

    steps, at = [], 0.0
    targets = rng.sample(TARGETS, 2) if rng.random() < 0.4 else TARGETS[:2]
    for _ in range(rng.randint(10, 20)):
        at += rng.random() * rng.choice((0.02, 0.3))
        sender, target = rng.choice("ab"), rng.choice(targets)
        sends = tuple(send(sender, target) for _ in range(mostly(1, (2, 3), 0.5)))
        if crowds := [each for each in sends if each.verb == "crowd"]:
            # It would race other messages of this instant, and the casts of its handler.
            crowd = crowds[0]
            sends_more = "send" in {crowd.deed, *(crowd.odd or ())}
            sends = (replace(crowd, verb="call") if sends_more else crowd,)
        if sender == "a" and rng.random() < 0.3:  # a burst, and one cast that ends it
            odd = rng.randrange(12), rng.choice(deeds)
            sends = (Send("cast", times=rng.choice((12, 40)), odd=odd),)
        steps.append(Step(at, sender, target, sends, rng.random() < 0.1))
    return Program(
        tuple(steps),
        mostly(8192, (8, 16), 0.4),
        rng.choice(POLICIES),
        mostly(None, [(20, policy) for policy in POLICIES], 0.8),
        mostly(None, ("incoming", "sampled", "both"), 0.6),
    )


class Sink(GenServer):
    """Takes the casts that nobody awaits, on a third node: they may or may not be sent."""

    @cast
    def put(self): ...


class Stranger(GenServer):
    """What a sender with other code takes a `Worker` for."""

    @call
    def unknown_call(self, order): ...

    @cast
    def unknown_cast(self, order): ...

    @cast
    def plain_call(self, order): ...

    @call
    def plain_cast(self, order): ...


class Worker(GenServer):
    """Has a handler of each style for calls and for casts. The message names its deed."""

    intensity = (1000, 1.0)
    restart = "permanent"
    history = None

    def init(self):
        OWNER.set(self.name)

    def terminate(self, reason):
        self.history[f"ends of {self.name}"].append(reason)

    def handle_info(self, message):
        message.reply("promised")

    @call
    def plain_call(self, order, extra=None):
        return self._obey(order, extra)

    @cast
    def plain_cast(self, order, extra=None):
        value = self._obey(order, extra)
        return None if value == order else value  # as usual handlers of casts do

    @call
    async def serial_call(self, order, extra=None):
        return await self._work(order, extra)

    @cast
    async def serial_cast(self, order, extra=None):
        return await self._work(order, extra)

    @call(concurrent=True)
    async def concurrent_call(self, order, extra=None):
        return await self._work(order, extra)

    @cast(concurrent=True)
    async def concurrent_cast(self, order, extra=None):
        return await self._work(order, extra)

    async def _work(self, order, extra):
        number = int(order.partition(" ")[0])
        if number % 3 == 0:
            await trio.sleep(WORK + number * 1e-7)
        value = self._obey(order, extra)
        return await value if isinstance(value, Coroutine) else value

    def _obey(self, order, extra):
        number, _, deed = order.partition(" ")
        line = order, type(extra).__name__, OWNER.get(), now()
        if (
            int(number) % 2
        ):  # a handler that does not ask for its caller takes another way
            line += self.caller.node, dict(self.caller.metadata)
        self.history[f"handled by {self.name}"].append(line)
        return DEEDS[deed](self, order)


def _raise(error):
    raise error


async def _nothing():
    pass


def _promise(worker, _):
    worker.send_after(PROMISE, worker.caller)
    return later()


def _send(worker, order):
    try:
        worker.ref.cast_nowait(Worker.plain_cast, f"{order.split()[0]} answer")
    except ClusterError as error:
        return type(error).__name__


def _pause(worker, _):
    worker.pause_for_a_while(worker.name)


DEEDS = {
    "answer": lambda _, order: order,
    "raise": lambda _, order: _raise(ValueError(order)),
    "reject": lambda _, order: _raise(Rejected(order)),
    "return a coroutine": lambda *_: _nothing(),
    "return a cast": lambda worker, _: worker.sink.cast(Sink.put),
    "return an object": lambda *_: Ellipsis,
    "reply": lambda worker, order: worker.caller.reply(order),
    "reply and return": lambda worker, order: worker.caller.reply(order) or "more",
    "later": _promise,
    "never": lambda *_: later(),
    "exit": lambda worker, _: worker.exit(),
    "pause": _pause,
    "send": _send,
}


class Witness(Middleware):
    """Records each message with its end, and refuses some."""

    def __init__(self, history):
        self.history = history

    def around(self, side, message):
        lines = self.history[f"{side} {message.actor} on {message.node}"]
        order = message.args[0] if message.args else message.kwargs["order"]
        try:
            if order.partition(" ")[0].endswith("17" if side == "incoming" else "23"):
                _raise(Rejected("by middleware"))
            yield
        except BaseException as error:
            lines.append((order, type(error).__name__))
            raise
        lines.append((order, "done"))

    def incoming(self, message):
        return self.around("incoming", message)


class TwoSidedWitness(Witness):
    def outgoing(self, message):
        message.metadata["from"] = message.node
        return self.around("outgoing", message)


class Counter(Middleware):
    """Counts messages by handler; which of them it sees is left open."""

    sampled = True

    def __init__(self, history):
        self.history = history

    def incoming(self, message):
        self.unseen(message, 1)
        yield

    def unseen(self, message, n):
        self.history[f"counted {message.event}"] += ["one"] * n


MIDDLEWARE = {"incoming": Witness, "both": TwoSidedWitness, "sampled": Counter}


def now():
    return round(trio.current_time(), 7)


class Player:
    """Plays a program on the nodes `a` and `b`. Both host entities; `b` has the actors."""

    def __init__(self, program):
        self.program = program
        self.history = defaultdict(list)

    async def run(self):
        program, network = self.program, MemoryNetwork(Random(0))
        members = {
            "history": self.history,
            "mailbox": program.mailbox,
            "mailbox_policy": program.policy,
            "pause_for_a_while": self.pause,
        }
        members["__annotations__"] = dict.fromkeys(members, ClassVar)
        worker = type("Worker", (Worker,), members)
        self.keyed = type("Keyed", (Worker, Entity), members)
        actors = {"x": worker, "y": worker}
        async with (
            on_network(network, "a", **self.options()) as a,
            on_network(network, "b", actors=actors, **self.options()) as b,
            on_network(network, "c", actors={"sink": Sink}) as c,
        ):
            worker.sink = self.keyed.sink = c.ref(Sink, "sink")
            self.nodes = {"a": a, "b": b}
            await a.meet(b.address)
            await trio.sleep_until(START)
            network.delay("a", "b", LATENCY)
            async with trio.open_nursery() as self.nursery:
                for index, step in enumerate(program.steps):
                    self.nursery.start_soon(self.take, index, step)
            async with trio.open_nursery() as self.nursery:
                await trio.sleep(2)
            self.result = {key: [*lines] for key, lines in self.history.items()}
            self.result |= {
                f"counters of {node.name}": counters(node) for node in (a, b)
            }

    def options(self):
        program = self.program
        config = {"busy_wait": BUSY_WAIT, "call_timeout": CALL_TIMEOUT}
        if program.outbox:
            config["outbox_messages"], config["outbox_policy"] = program.outbox
        options = {"config": config}
        if program.middleware:
            options["middleware"] = [MIDDLEWARE[program.middleware](self.history)]
        if any("/" in step.target for step in program.steps):
            options["entities"] = {"entity": self.keyed}
        return options

    def pause(self, name):
        async def resume():
            await trio.sleep(PAUSE)
            self.nodes["b"].resume(name)

        if "/" not in name:
            self.nodes["b"].pause(name)
            self.nursery.start_soon(resume)

    async def take(self, index, step):
        await trio.sleep(step.at)
        node, (name, _, key) = self.nodes[step.sender], step.target.partition("/")
        ref = (
            node.ref(self.keyed, name, key=key)
            if key
            else node.ref(Worker, name, at="b")
        )
        if step.pauses:
            self.pause(step.target)
        number = 1000 * index
        has_concurrent = any(send.style == "concurrent" for send in step.sends)
        async with trio.open_nursery() as crowd:
            for send in step.sends:
                for n in range(send.times):
                    deed = send.odd[1] if send.odd and send.odd[0] == n else send.deed
                    order, began = f"{(number := number + 1)} {deed}", now()
                    if send.verb == "crowd":
                        crowd.start_soon(self.record, ref, send, order)
                        continue
                    await self.record(ref, send, order)
                    # Do not race other senders that were woken with this one, concurrent
                    # handlers, the cast of a handler, or the end of an entity.
                    may_race = (
                        has_concurrent or deed == "send" or (key and deed != "answer")
                    )
                    if now() != began or (send.verb == "call" and may_race):
                        await trio.sleep(1e-5 * (index + 1))

    async def record(self, ref, send, order):
        patience = {"cancel": PATIENCE, "cancelled": -inf}.get(send.limit, inf)
        outcome = "cancelled"
        with trio.move_on_at(trio.current_time() + patience):
            try:
                outcome = await transmit(ref, send, order)
            except ClusterError as error:
                outcome = repr(error)
        self.history[f"outcome of {order}"].append((outcome, now()))


async def transmit(ref, send, order):
    verb = "call" if send.verb == "crowd" else send.verb
    mark = "call" if verb == "call" else "cast"
    args, kwargs = {
        "two": ((order, 2), {}),
        "keyword": ((), {"order": order}),
        "mixed": ((order,), {"extra": 2}),
        "too many": ((order, 2, 3), {}),
        "object": ((order, Ellipsis), {}),
    }.get(send.form, ((order,), {}))
    if send.limit == "timeout":
        ref = ref.within(TIMEOUT)
    handler = getattr(Worker, f"{send.style}_{mark}")
    if send.form == "unknown":
        handler = getattr(Stranger, f"unknown_{mark}")
    elif send.form == "wrong verb":
        handler = Stranger.plain_cast if mark == "call" else Stranger.plain_call
    sent = getattr(ref, verb)(handler, *args, **kwargs)
    return None if verb == "cast_nowait" else await sent


def counters(node):
    seen = node.statistics()
    return [
        *seen.actors,
        *seen.entities,
        *((name, getattr(seen, name)) for name in COUNTERS),
    ]


class InOrder(Random):
    """Lets tasks that are ready together run in the order of their creation."""

    def shuffle(self, batch):
        batch.reverse()  # trio takes them from the end


def play(program, off=""):
    """Return lists of what has happened, by subject, with the shortcuts `off`."""
    player = Player(program)
    with (
        patch.dict(os.environ, {shortcuts.VARIABLE: off}),
        # Without jitter, what is written in one instant arrives in one read.
        patch.object(Route, "travel_time", lambda route: route.delay),
        # A shortcut admits a burst as one piece, so a small batch would pace only the other run.
        patch("clusterkit.entities.admission.pace.FIRST_SIZE", 1000),
        scheduled_by(SimScheduler(InOrder())),
    ):
        virtual(player.run)()
    return player.result


def differences(program, off=""):
    """Return where a program with the shortcuts `off` first differs from one with all off."""
    quick, general, found = play(program, off), play(program, "all"), []
    for subject in sorted(quick.keys() | general.keys()):
        for one, other in zip_longest(quick.get(subject, ()), general.get(subject, ())):
            if one != other:
                found.append(f"{subject}: {one} with shortcuts, {other} without")
                break
    return found


def shortened(program, off=""):
    """Return a program with fewer steps and messages that still differs."""
    for simpler in _simpler(program):
        if differences(simpler, off):
            return shortened(simpler, off)
    return program


def _simpler(program):
    steps = program.steps
    for size in (8, 4, 1):
        for n in range(0, len(steps), size):
            yield replace(program, steps=steps[:n] + steps[n + size :])
    for n, step in enumerate(steps):
        for m in range(len(step.sends)):
            fewer = replace(step, sends=step.sends[:m] + step.sends[m + 1 :])
            yield replace(program, steps=(*steps[:n], fewer, *steps[n + 1 :]))
