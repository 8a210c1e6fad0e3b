"""A `terminate` or a timer's handler learns that the shutdown has stopped its receiver."""

from __future__ import annotations

import asyncio  # noqa: TID251 - actors of both kinds
from contextlib import suppress

import pytest
import trio

import clusterkit
from clusterkit import GenServer, Supervisor, aio, call, cast, stream
from clusterkit.errors import ClusterError, NoSuchActor
from clusterkit.testing import simulated
from tests.promises import Promise

once = simulated(seeds=[0])
on_both = pytest.mark.parametrize("front", [clusterkit, aio], ids=["trio", "asyncio"])


def writer_of(story, state="gone"):
    """Return a class whose actor is in that state when the next actor stops."""

    class Writer(GenServer):
        def init(self):
            if state == "busy":
                self.send_after(0, "poll")

        async def handle_info(self, message):
            await trio.sleep(9)

        @cast
        def write(self, line):
            story.append(line)

        async def terminate(self, reason):
            await trio.sleep(60 if state == "terminating" else 0)

    return Writer


@Promise("last-cast-raises")
@on_both
@pytest.mark.parametrize("state", ["gone", "terminating", "busy"])
@once
async def test_a_cleanup_gets_an_error_that_names_the_order(sim, front, state):
    story = []

    class Batcher(front.GenServer):
        async def terminate(self, reason):
            writer = self.node.ref(later, "writer")
            await self.node.cast("earlier", "write", "handled")
            with pytest.raises(NoSuchActor, match="start it before 'batcher'"):
                await self.node.cast("writer@a", "write", "lost")
            with pytest.raises(NoSuchActor):
                await writer.cast(later.write, "lost")
            with pytest.raises(NoSuchActor):
                writer.cast_nowait(later.write, "lost")
            story.append("refused")

    later = writer_of(story, state)
    actors = {"earlier": writer_of(story), "batcher": Batcher, "writer": later}
    await sim.start("a", actors=actors)
    await trio.sleep(0.1)
    await sim.stop("a")
    assert sorted(story) == ["handled", "refused"]


@Promise("last-cast-raises")
@pytest.mark.parametrize("in_group", [False, True])
@once
async def test_the_error_ends_a_tick_and_restarts_nothing(sim, caplog, in_group):
    story = []

    class Poller(GenServer):
        def init(self):
            story.append("init")
            self.send_after(1, "tick")

        async def handle_info(self, message):
            await trio.sleep(1)
            if in_group:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self.node.cast, "writer", "write", "lost")
            else:
                await self.node.cast("writer", "write", "lost")
            story.append("accepted")

        def terminate(self, reason):
            story.append(reason)

    class Slow(GenServer):
        async def terminate(self, reason):
            await trio.sleep(2)

    actors = {"poller": Poller, "slow": Slow, "writer": writer_of(story)}
    await sim.start("a", actors=actors)
    await trio.sleep(1.5)
    await sim.stop("a")
    assert story == ["init", "shutdown"]
    [line] = caplog.messages
    assert line.startswith("cast_dropped actor=poller cast=handle_info")
    assert "start it before 'poller'" in line


@once
async def test_other_handlers_and_a_supervisors_cleanup_run_to_their_end(sim):
    story = []

    class Journal(GenServer):
        @cast
        async def write(self, line):
            await self.node.cast("meter", "write", "lost")
            story.append(line)

        @call
        async def commit(self, line):
            await self.write(line)

    class Batcher(GenServer):
        async def terminate(self, reason):
            await self.node.cast("journal", "write", "cast")
            await self.node.call("journal", "commit", "call")

    class Child(GenServer):
        async def terminate(self, reason):
            await self.node.cast("team", "note")

    class Team(Supervisor):
        async def init(self):
            await self.start_child("child", Child)

        @cast
        def note(self):
            story.append("child")

        async def terminate(self, reason):
            await self.node.cast("child", "goodbye")
            story.append("team")

    actors = {"journal": Journal, "batcher": Batcher, "team": Team}
    await sim.start("a", actors=actors | {"meter": writer_of(story)})
    await sim.stop("a")
    assert story == ["child", "team", "cast", "call"]


@once
async def test_timers_are_neither_awaited_nor_held_during_a_cleanup(sim):
    story = []

    class Lease(GenServer):
        def init(self):
            self.handle_info("renew")

        def handle_info(self, message):
            self.send_after(0.2, message)
            Lease.renewed = sim.now

    class Uploader(GenServer):
        async def terminate(self, reason):
            await trio.sleep(6)
            story.append(sim.now - Lease.renewed < 0.3)

    actors = {"lease": Lease, "poller": writer_of(story, "busy"), "uploader": Uploader}
    await sim.start("a", actors=actors)
    await trio.sleep(1)
    await sim.stop("a")
    assert story == [True]


@Promise("cancelled-timer-never-arrives")
@on_both
@pytest.mark.parametrize("cancels", [False, True])
@once
async def test_a_timer_that_the_shutdown_holds_can_be_cancelled(sim, front, cancels):
    story = []

    class Auction(front.GenServer):
        @cast
        async def bid(self):
            cancel = self.send_after(1, "close")
            await (asyncio if front is aio else trio).sleep(2)
            if cancels:
                cancel()

        def handle_info(self, message):
            story.append(message)

    node = await sim.start("a", actors={"auction": Auction})
    await node.cast("auction", "bid")
    await sim.stop("a")
    assert story == ([] if cancels else ["close"])


@once
async def test_a_late_actor_gives_up_its_streams_and_reaches_an_earlier_one(sim):
    story = []

    class Reporter(GenServer):
        async def init(self):
            await self.ref.cast(Reporter.work)

        @cast(concurrent=True)
        async def work(self):
            await trio.sleep(5)
            story.append("worked")

        @stream
        async def follow(self, out):
            await trio.sleep_forever()

        async def terminate(self, reason):
            await self.node.cast("writer", "write", "written")

    async def follow():
        with suppress(ClusterError):
            async with b.stream("reporter@a", "follow") as lines:
                await anext(aiter(lines))

    a = await sim.start("a", actors={"writer": writer_of(story)})
    b = await sim.start("b", seeds=[a.address])
    await trio.sleep(3)
    await a.start("reporter", Reporter)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow)
        await trio.sleep(0.5)
        await sim.stop("a")
    assert story == ["worked", "written"]
