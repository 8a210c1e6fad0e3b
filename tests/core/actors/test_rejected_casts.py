"""`Rejected` in a cast or in `handle_info` drops that message, and the actor goes on."""

from __future__ import annotations

import asyncio  # noqa: TID251 - actors of both kinds
from dataclasses import dataclass

import pytest
import trio

import clusterkit
from clusterkit import Middleware, Rejected, aio, call, cast
from clusterkit.testing import simulated
from tests.promises import Promise

once = simulated(seeds=[0])
on_both = pytest.mark.parametrize("front", [clusterkit, aio], ids=["trio", "asyncio"])


async def fail(error):
    raise error


async def fail_together(front, *errors):
    if front is aio:
        async with asyncio.TaskGroup() as group:
            for error in errors:
                group.create_task(fail(error))
    else:
        async with trio.open_nursery() as nursery:
            for error in errors:
                nursery.start_soon(fail, error)


class Guard(clusterkit.GenServer):
    @call
    def check(self, watts):
        if watts < 0:
            raise Rejected("negative")


class Errors(Middleware):
    def __init__(self):
        self.seen = []

    def incoming(self, message):
        try:
            yield
        except Exception as error:
            self.seen.append(type(error))
            raise


def meter_on(front, **keywords):
    class Meter(front.GenServer, **keywords):
        def __init__(self):
            self.readings = []

        @cast
        def plain(self, watts):
            self.readings.append(watts)
            if watts < 0:
                raise Rejected("negative")

        @cast
        async def serial(self, watts):
            self.plain(watts)

        @cast(concurrent=True)
        async def concurrent(self, watts):
            self.plain(watts)

        @cast
        async def grouped(self, watts):
            self.readings.append(watts)
            if watts < 0:
                await fail_together(front, Rejected("negative"), Rejected("negative"))

        @cast
        async def checked(self, watts):
            self.readings.append(watts)
            await self.node.call("guard", "check", watts)

        def handle_cast(self, event, args, kwargs):
            self.plain(*args)

        @cast
        def timed(self, watts):
            self.send_after(0, (self.serial, watts))

        @cast
        def timed_group(self, watts):
            self.send_after(0, (self.grouped, watts))

        async def handle_info(self, message):
            await message[0](message[1])

        @cast
        async def buggy(self):
            await fail_together(front, Rejected("negative"), OSError())

        @cast
        def timed_bug(self):
            self.send_after(0, (lambda _: self.buggy(), None))

        @call
        def read(self):
            return sorted(self.readings)

    return Meter


@Promise("rejected-cast-is-dropped")
@on_both
@pytest.mark.parametrize("variant", ["default", "middleware", "keep_casts"])
@once
async def test_only_the_rejected_message_is_dropped(sim, caplog, front, variant):
    errors, readings = Errors(), [5, -1, -2, -3, -4, -5, 6, 7]
    casts = "plain", "serial", "concurrent", "grouped", "checked", "other"
    events = *casts, "timed", "timed_group"
    meter = meter_on(front, keep_casts=variant == "keep_casts")
    actors = {"guard": Guard} | dict.fromkeys(events, meter)
    middleware = [errors] if variant == "middleware" else []
    a = await sim.start("a", actors=actors, middleware=middleware)
    b = await sim.start("b", seeds=[a.address])
    await trio.sleep(3)
    for event in events:
        for sender in (a, b):  # those of `b` arrive as a burst
            for watts in readings:
                await sender.cast(f"{event}@a", event, watts)
            await trio.sleep(1)
        assert await a.call(event, "read") == sorted(2 * readings)
    assert a.statistics().dropped == {"rejected": 10 * len(events)}
    assert [line.split()[0] for line in caplog.messages] == ["cast_dropped"] * len(
        events
    )
    assert all("negative" in line for line in caplog.messages)
    assert set(errors.seen) == ({Rejected} if middleware else set())


@on_both
@pytest.mark.parametrize("event", ["buggy", "timed_bug"])
@once
async def test_a_group_with_another_error_still_crashes(sim, caplog, front, event):
    node = await sim.start("a", actors={"meter": meter_on(front)})
    await node.cast("meter", "plain", 5)
    await node.cast("meter", event)
    await trio.sleep(1)
    assert await node.call("meter", "read") == []
    assert "actor_crashed" in caplog.text


@dataclass
class Total:
    watts: int = 0


@Promise("rejected-cast-is-dropped")
@on_both
@pytest.mark.parametrize("is_durable", [False, True])
@once
async def test_an_entity_goes_on_and_a_durable_one_undoes_the_change(
    sim, front, is_durable
):
    starts = []

    class Meter(front.DurableEntity[Total] if is_durable else front.Entity, kind="m"):
        def init(self):
            starts.append(self.name)
            if not is_durable:
                self.state = Total()

        @cast
        async def add(self, watts):
            self.state.watts += watts
            if watts == -1:
                raise Rejected("negative")
            if watts == -2:
                await fail_together(front, Rejected("negative"))

        @cast
        def add_soon(self, watts):
            self.send_after(0, watts)

        async def handle_info(self, message):
            await self.add(message)

        @call
        def read(self):
            return self.state.watts

    node = await sim.start("a", entities=[Meter], store="db")
    meter = node.entity(Meter, 1)
    for event in ("add", "add_soon"):
        for watts in (10, -1, -2, 10):
            await node.cast("m/1", event, watts)
    await trio.sleep(1)
    assert await meter.call(Meter.read) == (40 if is_durable else 34)
    assert (len(starts), node.statistics().dropped) == (1, {"rejected": 4})
