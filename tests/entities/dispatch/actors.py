"""The pool, the singletons and the entities with timers. They note what they do in a history."""

from __future__ import annotations

import asyncio  # noqa: TID251 - actors of both fronts
from itertools import count

import trio

import clusterkit
from clusterkit import aio, call, cast
from tests.entities.dispatch.judge import Run, Tick

FRONTS = {"trio": (clusterkit, trio.sleep), "asyncio": (aio, asyncio.sleep)}
SINGLETONS = ["north", "south", "west"]
TICK = 0.5
SPARE = -1
"""The count of a copy whose host has begun alone. It never ticks, so it must not stay."""


def worker_class(schedule, history):
    front, sleep = FRONTS[schedule.front]

    class Solver(front.Worker, kind="solver", per_host=schedule.per_host):
        is_busy = False

        @call
        async def solve(self, number: int, seconds: float, is_bad: bool) -> int:
            history.runs[number].append(Run(self.node.name, self.key, self.is_busy))
            self.is_busy = True
            await sleep(seconds)
            self.is_busy = False
            if is_bad:
                raise KeyError(number)
            return await front.in_process(abs, -number)

    return Solver


def singleton_class(schedule, history):
    front, instances = FRONTS[schedule.front][0], count()

    class Meter(front.StatefulEntity[int], kind="meter", always=SINGLETONS):
        idle = 1.0  # which must not apply

        async def init(self) -> None:
            self.instance = next(instances)
            if self.node.name in history.loners:
                self.state = SPARE
            self.run_every(TICK, self.tick)
            subscribing = self.node.channels.subscribe("news", self.hear)
            if front is aio:
                await subscribing

        def tick(self) -> None:
            if self.state == SPARE:
                return
            match history.next_tick.pop(self.key, None):
                case "crash":
                    raise KeyError(self.key)
                case "exit":
                    history.exits[self.key].append(history.now())
                    self.exit()
                    return
            self.state += 1
            tick = Tick(history.now(), self.node.name, self.instance, self.state)
            history.ticks[self.key].append(tick)

        @cast
        def hear(self, text: str) -> None:
            history.heard.append(self.key)

    return Meter


def offer_class(schedule, history):
    front, sleep = FRONTS[schedule.front]

    class Offer(front.StatefulEntity[int], kind="offer"):
        idle = schedule.idle

        @call
        async def make(self, number: int, seconds: float, is_bad: bool) -> None:
            self.state += 1
            self.send_after(seconds, ("expire", number))
            history.note_timer(number, self.key, seconds, is_void=is_bad)
            if schedule.busy:
                await sleep(schedule.busy)
            if is_bad:
                raise KeyError(number)

        @call
        def accept(self, number: int) -> None:
            self.cancel_timer(("expire", number))
            history.timers[number].cancelled_at = history.now()

        def handle_info(self, message: tuple[str, int]) -> None:
            history.timers[message[1]].fired_at.append(history.now())

    return Offer
