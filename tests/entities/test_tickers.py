"""An entity whose crash ends a timer restarts by itself, with pauses beyond its `intensity`."""

from __future__ import annotations

import asyncio  # noqa: TID251 - actors of both kinds
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from math import inf
from typing import ClassVar

import pytest
import trio

import clusterkit
from clusterkit import aio, call
from clusterkit.errors import RemoteFault
from clusterkit.testing import simulated
from tests.promises import Promise

once = simulated(seeds=[0])


@dataclass
class Nothing:
    n: int = 0


BASES = {
    "plain": clusterkit.Entity,
    "durable": clusterkit.DurableEntity[Nothing],
    "plain_on_asyncio": aio.Entity,
    "durable_on_asyncio": aio.DurableEntity[Nothing],
}


@pytest.fixture(params=BASES)
def ticker(request):
    """Return a class that ticks each second, and fails at the chosen ticks and starts."""
    sleep = asyncio.sleep if "asyncio" in request.param else trio.sleep

    class Ticker(BASES[request.param], kind="ticker"):
        idle, period, work = inf, 1, 0
        ticks: ClassVar = []
        starts: ClassVar = []
        bad_ticks = bad_starts = early_bad_starts = ()

        def init(self):
            self.starts.append(self.node.name)
            if len(self.starts) in self.early_bad_starts:
                raise ConnectionError
            self.cancel = self.send_after(self.period, "tick")
            if len(self.starts) in self.bad_starts:
                raise ConnectionError

        async def handle_info(self, message):
            self.ticks.append(self.node.name)
            await sleep(self.work)
            if len(self.ticks) in self.bad_ticks:
                raise ConnectionError
            self.cancel = self.send_after(self.period, "tick")

        def terminate(self, reason):
            self.cancel()

        @call
        def begin(self): ...

        @call
        async def crash(self, after=0, then=""):
            await sleep(after)
            if then:
                getattr(self, then)()
            raise ValueError

        @call
        async def pause(self, after):
            await sleep(after)
            self.cancel()

    return Ticker


async def begin(sim, ticker):
    ref = await sim.entity(ticker)
    with suppress(RemoteFault):
        await ref.call(ticker.begin)
    return ref


async def ticks_in_ten_seconds(ticker):
    await trio.sleep(5.25)
    before = len(ticker.ticks)
    await trio.sleep(10)
    return len(ticker.ticks) - before


@Promise("timer-survives-crash")
@pytest.mark.parametrize(
    ("faults", "starts"),
    [
        ({"bad_ticks": [2]}, 2),
        ({"bad_ticks": [2], "bad_starts": [2]}, 3),
        ({"bad_ticks": [2], "early_bad_starts": [2, 3]}, 4),
    ],
    ids=["tick", "init", "restart"],
)
@once
async def test_the_ticks_go_on_after_a_crash(sim, ticker, faults, starts):
    for name, numbers in faults.items():
        setattr(ticker, name, numbers)
    await begin(sim, ticker)
    assert await ticks_in_ten_seconds(ticker) == 10
    assert len(ticker.starts) == starts


@once
async def test_an_entity_that_has_never_started_does_not_restart(sim, ticker):
    ticker.bad_starts = [1]
    await begin(sim, ticker)
    await trio.sleep(60)
    assert (len(ticker.starts), ticker.ticks) == (1, [])


@pytest.mark.parametrize("after", [0, 2], ids=["pending", "due"])
@pytest.mark.parametrize(("then", "ticks"), [("", 10), ("cancel", 0), ("exit", 0)])
@once
async def test_another_handlers_crash_restarts_only_a_live_timer(
    sim, ticker, after, then, ticks
):
    ticker.intensity = 3, timedelta(seconds=5)
    ref = await begin(sim, ticker)
    with pytest.raises(RemoteFault):
        await ref.call(ticker.crash, after, then)
    assert await ticks_in_ten_seconds(ticker) == ticks
    assert len(ticker.starts) == 1 + bool(ticks)


@Promise("cancelled-timer-never-arrives")
@once
async def test_a_due_timer_can_be_cancelled(sim, ticker):
    await (await begin(sim, ticker)).call(ticker.pause, 2)
    await trio.sleep(5)
    assert ticker.ticks == []


@Promise("timer-survives-crash")
@pytest.mark.parametrize("fault", ["bad_ticks", "bad_starts"])
@once
async def test_the_restarts_pause_for_up_to_ten_seconds(sim, ticker, fault):
    ticker.period, ticker.bad_ticks = 0, [1]
    setattr(ticker, fault, range(2 if fault == "bad_starts" else 1, 1000))
    await begin(sim, ticker)
    await trio.sleep(30)
    ticker.starts.clear()
    ticker.bad_starts = ticker.bad_starts and range(1000)
    await trio.sleep(60)
    assert 6 <= len(ticker.starts) <= 12
    setattr(ticker, fault, ())
    ticker.period = 1
    await trio.sleep(10)
    assert await ticks_in_ten_seconds(ticker) == 10


@pytest.mark.parametrize(("period", "work"), [(4, 0), (0, 4)])
@once
async def test_slow_crashes_end_when_the_entity_is_idle(sim, ticker, period, work):
    ticker.idle, ticker.period, ticker.work = 20, period, work
    ticker.bad_ticks = range(1000)
    await begin(sim, ticker)
    await trio.sleep(100)
    assert 5 <= len(ticker.ticks) <= 7


@once
async def test_with_a_longest_pause_the_ticks_outlast_an_outage(sim, ticker):
    ticker.intensity, ticker.bad_ticks = (1, 5, 8), range(8)
    ref = await begin(sim, ticker)
    await trio.sleep(20)
    assert len(ticker.ticks) < 8
    await ref.within(0.5).call(ticker.begin)  # a pause delays no message
    await trio.sleep(40)
    assert await ticks_in_ten_seconds(ticker) == 10


@pytest.mark.parametrize("when", ["in_the_move", "before_a_pause"])
@pytest.mark.parametrize("has_other_host", [False, True])
@once
async def test_a_crashed_ticker_moves_and_delays_no_shutdown(
    sim, ticker, when, has_other_host
):
    ticker.bad_ticks = [1]
    if when == "in_the_move":
        ticker.work = 1
    else:
        ticker.intensity = 0, 5, 60
    a = await sim.start("a", entities=[ticker], store="db")
    if has_other_host:
        await sim.start("b", entities=[ticker], store="db", seeds=[a.address])
        await trio.sleep(5)
    await a.entity(ticker, 1).call(ticker.begin)
    await trio.sleep(1.1)
    began, [first] = sim.now, ticker.starts
    await sim.stop(first)
    assert sim.now - began < 3
    ticker.work = 0
    assert await ticks_in_ten_seconds(ticker) == 10 * has_other_host
    assert ticker.starts.count(first) == 1
