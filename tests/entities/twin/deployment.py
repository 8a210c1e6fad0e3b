"""Starts and stops the hosts of a case, as an orderly operator does."""

import math
from collections import Counter
from itertools import count
from random import Random

import trio

DEPARTURES = "down", "leave", "offline"


def address(name):
    return f"{name}@{name}:7022"


def host_name(number):
    return "abcdefghi"[number]


async def until(condition):
    while not condition():
        await trio.sleep(0.05)


def plan(case):
    """Return the events as they can happen, and the number of hosts that ever start."""
    events, running, started = [], case.hosts, case.hosts
    for event in case.events:
        loses_all = event.what == "roll" and not case.store  # see `LAST_HOST`
        is_last = running == 1 and (event.what in DEPARTURES or loses_all)
        what = "surge" if is_last else event.what
        started += {"up": 1, "surge": running}.get(what, 0)
        running += (what == "up") - (what in DEPARTURES)
        events.append(event._replace(what=what))
    return events, started


class Deployment:
    def __init__(self, sim, case, options, outside):
        self.sim, self.case, self.options, self.outside = sim, case, options, outside
        self.rng = Random(sim.seed)
        self.ready = {}
        """By name, the hosts that take requests."""
        self.requests = Counter()
        """By the name of a node, its running requests."""
        self.streams = {}
        """By the name of a node, the scope of its subscription."""
        self._names = map(host_name, count())
        self._members = {next(self._names) for _ in range(case.hosts)}

    async def begin(self):
        await self._together(self._start, sorted(self._members))

    async def play(self, zero):
        for at, what, gap in plan(self.case)[0]:
            await trio.sleep_until(zero + at)
            pause = [self.sim.now - 0.1, math.inf]
            self.outside.pauses.append(pause)
            await self._play(what, sorted(self.ready), gap)
            pause[1] = self.sim.now

    async def _play(self, what, names, gap):
        if what in DEPARTURES:
            await self._remove(self.rng.choice(names), what)
        elif what == "up":
            await self._start(next(self._names))
        elif what == "surge":
            for name in names:
                await self._start(next(self._names))
                await trio.sleep(gap)
                await self._remove(name, "down")
        else:
            for group in [names] if what == "together" else [[one] for one in names]:
                await self._together(self._stop, group, gap / 10)
                await trio.sleep(gap)
                await self._together(self._start, group, gap / 10)

    async def _together(self, step, names, spread=0):
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(step, name)
                await trio.sleep(self.rng.uniform(0, spread))

    async def _start(self, name):
        case = self.case
        seeds = sorted(self._members - {name}) if case.seeds else []
        seeds += ["web"] if case.caller == "member" else []
        self._members.add(name)
        self.outside.say(f"{name} starts")
        node = await self.sim.start(
            name,
            store=case.store,
            seeds=[address(seed) for seed in seeds],
            disk=case.disk,
            **self.options,
        )
        await until(lambda: node.is_ready)
        self.ready[name] = node
        self.outside.say(f"{name} is ready")

    async def _stop(self, name, how="down"):
        """As a web server does, a host first finishes its own requests."""
        node = self.ready.pop(name)
        self.streams.pop(name, trio.CancelScope()).cancel()
        await until(lambda: not self.requests[name])
        await until(lambda: self.ready or not self.requests.total())
        self.outside.say(f"{name} stops ({how})")
        if how == "leave":
            await node.gossip.leave()
        elif how == "offline":
            node.set_online(False)
            await trio.sleep(2)
        await self.sim.stop(name)
        self.outside.say(f"{name} has stopped")
        if not self.ready:
            self.outside.last_outage = self.sim.now

    async def _remove(self, name, how):
        await self._stop(name, how)
        self._members.remove(name)
