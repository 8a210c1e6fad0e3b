"""Streams that are used wrongly: after their end, with invalid values, from threads."""

from __future__ import annotations

import math
from threading import Thread

import pytest
import trio

from clusterkit import GenServer, Stream, stream
from clusterkit.errors import ClusterError, ConfigError
from tests.unit.nodes import alone, pair, virtual
from tests.unit.streams import EVERYWHERE, PLACES, Files, at_rest, files_of
from tests.waiting import until


class Keeper(GenServer):
    """Uses streams after their end, and records the errors."""

    def __init__(self, nursery):
        self.nursery = nursery
        self.log = []

    @stream
    async def leave_to_others(self, both: Stream):
        self.nursery.start_soon(self.recording, "reader", self.read, both)
        self.nursery.start_soon(self.recording, "sender", self.pour, both)
        await trio.sleep(1)

    @stream
    async def read_shielded(self, incoming: Stream):
        with trio.CancelScope(shield=True):
            await self.recording("reader", self.read, incoming)

    @stream
    async def pour_shielded(self, out: Stream):
        with trio.CancelScope(shield=True):
            await self.recording("sender", self.pour, out)

    @stream
    async def read_at_the_end(self, incoming: Stream):
        try:
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                await self.recording("reader", self.read, incoming)

    async def recording(self, who, work, s):
        try:
            await work(s)
        except Exception as error:
            self.log.append(f"{who} {type(error).__name__}")
        else:
            self.log.append(f"{who} ends")

    async def read(self, s):
        async for _ in s:
            pass

    async def pour(self, s):
        while True:
            await s.send(bytes(10_000))


NODES = {"here": (alone, "a"), "there": (pair, "b")}
ON_EITHER = pytest.mark.parametrize("nodes", NODES.values(), ids=NODES)


async def keep(nodes, event, seconds):
    """Open a stream without an idle timeout to a `Keeper`; return what it recorded."""
    place, host = nodes
    async with trio.open_nursery() as nursery:
        keeper = Keeper(nursery)
        async with place(actors={"keeper": lambda: keeper}) as made:
            a = made if place is alone else made[0]
            ref = a.ref(Keeper, "keeper", at=host).within(math.inf)
            async with ref.stream(event):
                await trio.sleep(seconds)
            await trio.sleep(1)
            found = sorted(keeper.log)
        nursery.cancel_scope.cancel()
    return found


@pytest.mark.trio_only("hands the stream to tasks of trio")
@ON_EITHER
@virtual
async def test_a_stream_raises_after_its_handler_has_returned(nodes):
    found = await keep(nodes, Keeper.leave_to_others, 2)
    assert found == ["reader StreamClosed", "sender StreamClosed"]


SHIELDED = {
    "reading": (Keeper.read_shielded, "reader StreamClosed"),
    "sending": (Keeper.pour_shielded, "sender StreamClosed"),
    "at the end": (Keeper.read_at_the_end, "reader StreamClosed"),
}


@pytest.mark.trio_only("asyncio has no shield for a block")
@pytest.mark.parametrize(("event", "end"), SHIELDED.values(), ids=SHIELDED)
@ON_EITHER
@virtual
async def test_a_shielded_handler_gets_an_error_from_the_stream(nodes, event, end):
    assert await keep(nodes, event, 1) == [end]


NO_ERRORS = {
    "nothing": None,
    "text": "broken",
    "a class": ValueError,
    "an exit": KeyboardInterrupt(),
}


@EVERYWHERE
@virtual
async def test_fail_refuses_anything_but_an_exception(place):
    async with place() as nodes:
        for error in NO_ERRORS.values():
            async with files_of(nodes).stream(Files.write) as s:
                with pytest.raises(TypeError, match="needs an exception"):
                    s.fail(error)
                await s.send(1)
                assert await s.finish() == [1]
            await until(lambda: at_rest(nodes))


BEFORE = {"end": Stream.end, "fail": lambda s: s.fail(ValueError("early"))}


@pytest.mark.parametrize("end", BEFORE.values(), ids=BEFORE)
@EVERYWHERE
@virtual
async def test_end_and_fail_raise_before_the_stream_is_open(place, end):
    async with place() as nodes:
        s = files_of(nodes).stream(Files.write)
        with pytest.raises(RuntimeError, match="within its `async with` block"):
            end(s)
        async with s:
            await s.send(1)
            assert await s.finish() == [1]
        await until(lambda: at_rest(nodes))


@EVERYWHERE
@virtual
async def test_any_memoryview_is_sent_as_bytes(place):
    every_other = memoryview(bytes(range(100)))[::2]
    table = memoryview(bytes(range(100))).cast("B", shape=[10, 10])
    async with place() as nodes, files_of(nodes).stream(Files.collect) as s:
        await s.send(every_other)
        await s.send(table)
        assert await s.finish() == bytes(range(0, 100, 2)) + bytes(range(100))


NO_LIMITS = {"nothing": None, "text": "10", "less": -1, "no number": math.nan}


@pytest.mark.parametrize("limit", NO_LIMITS.values(), ids=NO_LIMITS)
@virtual
async def test_an_invalid_limit_of_collect_loses_no_data(limit):
    async with (
        PLACES["there"]() as nodes,
        files_of(nodes).stream(Files.read, b"all of it") as s,
    ):
        with pytest.raises(ConfigError, match="limit"):
            await s.collect(limit)
        assert await s.collect(math.inf) == b"all of it"


def in_a_thread(function, *args):
    """Call a function in another thread; return what it raised."""
    raised = []

    def run():
        try:
            function(*args)
        except Exception as error:
            raised.append(error)

    thread = Thread(target=run)
    thread.start()
    thread.join()
    return raised[0] if raised else None


async def iterate(s):
    return await anext(s)


FROM_A_THREAD = {
    "end": lambda s: s.end(),
    "fail": lambda s: s.fail(ValueError("broken")),
    "send": lambda s: trio.run(s.send, b"x"),
    "receive": lambda s: trio.run(iterate, s),
    "result": lambda s: trio.run(s.result),
    "finish": lambda s: trio.run(s.finish),
    "leave": lambda s: trio.run(s.__aexit__, None, None, None),
}


@EVERYWHERE
@virtual
async def test_the_use_of_a_stream_from_another_thread_is_refused(place):
    async with place() as nodes:
        for name, use in FROM_A_THREAD.items():
            async with files_of(nodes).stream(Files.write) as s:
                await trio.sleep(1)
                error = in_a_thread(use, s)
                assert isinstance(error, ClusterError), name
                assert "thread" in str(error), name
                await s.send(1)
                assert await s.finish() == [1]
            await until(lambda: at_rest(nodes))
