"""Any number of actors get a channel's messages as casts, with `subscribe`."""

from __future__ import annotations

import asyncio  # noqa: TID251 - most tests run on both loops
from dataclasses import dataclass
from enum import Enum, StrEnum
from weakref import WeakSet

import pytest
import trio

from clusterkit import Entity, GenServer, Middleware, aio, call, cast
from clusterkit.cluster.services.subscriptions import ChannelSubscription
from clusterkit.config import Config
from clusterkit.errors import ConfigError, RemoteFault
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.waiting import until

once = simulated(seeds=[0])


class Line(StrEnum):
    TRAM = "tram"


class Light(Enum):
    RED = 1


@dataclass
class Stop:
    line: Line
    marks: list[str]


@dataclass(eq=False)
class Timetable:
    """A large value, whose live copies are counted."""

    text: str = "x" * 1000

    def __post_init__(self):
        TIMETABLES.add(self)


TIMETABLES = WeakSet()


async def done(result):
    return await result if hasattr(result, "__await__") else result


class Viewer(GenServer):
    sleep = staticmethod(trio.sleep)
    mailbox = 4

    def __init__(self, seen, method="count", *, kept=False, pause=0):
        self.seen, self.method, self.kept, self.pause = seen, method, kept, pause

    async def init(self):
        for _ in range(2):
            method = getattr(self, self.method)
            await done(self.node.channels.subscribe("bus.*", method, kept=self.kept))

    @cast
    async def count(self, number: int):
        await self.sleep(self.pause)
        self.seen.append(number)

    @cast
    def stopped(self, stop: Stop, channel: str):
        stop.marks.append(self.name)
        self.seen.append((stop.line is Line.TRAM, stop.marks, channel))

    @cast
    def line(self, value: Line):
        self.seen.append(value)

    @cast
    def light(self, value: Light):
        self.seen.append(value)

    @cast
    def pair(self, value: tuple[int, Line]):
        self.seen.append(value)

    @cast
    async def picture(self, data: bytes):
        self.seen.append(data[0])
        await self.sleep(self.pause)

    @cast
    def show(self, table: Timetable = None, channel=""):
        self.seen.append((table.text[0], channel, len(TIMETABLES)))

    @cast
    async def show_async(self, table: Timetable, channel):
        Viewer.show(self, table, channel)

    @cast(concurrent=True)
    async def show_concurrently(self, table: Timetable, channel):
        Viewer.show(self, table, channel)

    @call
    def progress(self):
        return len(self.seen)

    @cast
    def crash(self):
        raise ValueError("no")

    @call
    async def leave(self):
        return await done(self.node.channels.unsubscribe("bus.*", self.count))

    def unmarked(self, value):
        self.seen.append(value)


class AioViewer(Viewer, aio.GenServer):
    sleep = staticmethod(asyncio.sleep)


both = pytest.mark.parametrize("kind", [Viewer, AioViewer])


async def send(node, values):
    for value in values:
        await node.channels.send("bus.7", value)


@Promise("channel-subscribers")
@both
@once
async def test_each_gets_a_copy_and_another_type_crashes_none(sim, kind, caplog):
    hub = await sim.start("hub")
    web = await sim.start("web", seeds=[hub.address])
    seen = {name: [] for name in "abc"}
    for name, own in seen.items():
        await web.start(name, kind, own, "stopped")
    await until(lambda: hub.channels.members("bus.7"))
    await send(hub, ["no stop", Stop(Line.TRAM, [])])
    await until(lambda: all(seen.values()))
    await trio.sleep(0.1)
    assert seen == {name: [(True, [name], "bus.7")] for name in seen}
    assert "stop must be Stop, not str" in caplog.text
    assert web.channels.statistics().joined == 1


@pytest.mark.parametrize(
    ("method", "value"),
    [("line", Line.TRAM), ("light", Light.RED), ("pair", (1, Line.TRAM))],
)
@once
async def test_a_value_gets_the_annotated_type(sim, method, value):
    node = await sim.start("a")
    await node.start("viewer", Viewer, seen := [], method)
    await send(node, [value])
    assert repr(await until(lambda: seen)) == repr([value])


@Promise("channel-subscribers")
@both
@once
async def test_a_slow_subscriber_gets_a_burst_and_holds_up_no_other(sim, kind):
    node = await sim.start("a")
    await node.start("slow", kind, slow := [], pause=1)
    await node.start("quick", kind, quick := [])
    await send(node, range(10))
    await until(lambda: len(quick) == 10)
    assert (slow, node.channels.statistics().waiting > 0) == ([], True)
    await trio.sleep(11)
    assert slow == quick == [*range(10)]


@Promise("subscriber-memory-bounded")
@both
@pytest.mark.parametrize("policy", ["wait", "raise"])
@once
async def test_large_messages_wait_in_the_queue_and_leave_room_for_calls(
    sim, kind, policy
):
    class Archive(kind):
        mailbox, mailbox_policy = 1000, policy

    node = await sim.start("a", config=Config(mailbox_bytes=100_000))
    archive = await node.start("archive", Archive, seen := [], "picture", pause=0.1)
    await send(node, [bytes([number]) * 10_000 for number in range(50)])
    await trio.sleep(0.05)
    assert node.channels.statistics().waiting >= 42
    assert await archive.call(Viewer.progress) <= 7
    await until(lambda: len(seen) == 50, 10)
    assert seen == [*range(50)]


@Promise("subscriber-memory-bounded")
@both
@pytest.mark.parametrize("method", ["show", "show_async", "show_concurrently"])
@once
async def test_a_large_value_is_decoded_when_each_handler_begins(
    sim, kind, method, caplog
):
    node, seen = await sim.start("a"), []
    for number in range(20):
        await node.start(f"viewer{number}", kind, seen, method)
    await send(node, ["no table" * 100, Timetable()])
    await until(lambda: len(seen) == 20)
    assert {each[:2] for each in seen} == {("x", "bus.7")}
    assert max(each[2] for each in seen) <= 3
    assert "table must be Timetable, not str" in caplog.text
    assert "crash" not in caplog.text


@both
@pytest.mark.parametrize("side", ["incoming", "outgoing"])
@once
async def test_middleware_sees_a_large_value_unless_it_does_not_fit(sim, kind, side):
    def note(self, message):
        shown.append((*map(type, message.args), message.kwargs))

    shown, seen = [], []
    node = await sim.start("a", middleware=[type("Spy", (Middleware,), {side: note})()])
    await node.start("viewer", kind, seen, "show")
    await send(node, ["no table" * 100, Timetable()])
    await until(lambda: seen)
    assert shown == [(Timetable, {"channel": "bus.7"})]
    assert [each[:2] for each in seen] == [("x", "bus.7")]


@once
async def test_large_values_in_the_mailbox_move_with_their_entity(sim, own_names):
    class Board(Viewer, Entity, kind="board", always=["main"]):
        mailbox = 100

        def __init__(self):
            super().__init__([], "show_slowly")

        @cast
        async def show_slowly(self, table: Timetable, channel):
            seen.append((table.text[0], channel, self.node.name))
            await trio.sleep(1)

    seen = []
    first = await sim.start("a", entities=[Board])
    await sim.start("b", entities=[Board], seeds=[first.address])
    await trio.sleep(5)
    (host,) = first.channels.members("bus.7")
    tables = [Timetable(letter * 1000) for letter in "abcdefghijkl"]
    await send(sim.nodes[host], [*tables[:-1], "no table" * 100, tables[-1]])
    await trio.sleep(0.1)
    await sim.stop(host)
    await until(lambda: len(seen) == 12)
    assert [each[:2] for each in seen] == [(t.text[0], "bus.7") for t in tables]
    assert {each[2] for each in seen} == {"a", "b"}


@pytest.mark.parametrize("size", [1, 60_000])
@once
async def test_a_mailbox_that_drops_the_oldest_gets_the_latest_at_once(sim, size):
    class Screen(Viewer):
        mailbox, mailbox_policy = 2, "drop_oldest"

    node = await sim.start("a", config=Config(mailbox_bytes=100_000))
    await node.start("screen", Screen, seen := [], "picture", pause=1)
    await send(node, [bytes([number]) * size for number in range(50)])
    await until(lambda: 49 in seen, 5)
    assert len(seen) <= 3


@once
async def test_a_mailbox_that_refuses_casts_drops_messages(sim, caplog):
    class Hasty(Viewer):
        mailbox_policy = "raise"

    node = await sim.start("a")
    await node.start("hasty", Hasty, seen := [], pause=1)
    await send(node, range(20))
    await trio.sleep(20)
    assert seen[:4] == [0, 1, 2, 3]
    assert 19 not in seen
    assert "cast_dropped" in caplog.text
    assert "channel_handler_failed" not in caplog.text


@once
async def test_a_message_waits_however_long_the_mailbox_is_full(sim):
    node = await sim.start("a")
    await node.start("slow", Viewer, slow := [], pause=40)
    await send(node, range(7))
    await trio.sleep(281)
    assert slow == [*range(7)]


@both
@once
async def test_a_subscription_ends_with_its_instance_or_by_unsubscribe(sim, kind):
    node = await sim.start("a")
    viewer = await node.start("viewer", kind, seen := [])
    await node.start("other", kind, other := [])
    await send(node, [1])
    await until(lambda: seen)
    await viewer.cast(Viewer.crash)
    await trio.sleep(1)
    await send(node, [2])
    await until(lambda: 2 in seen)
    assert [await viewer.call(Viewer.leave) for _ in range(2)] == [True, False]
    await send(node, [3])
    await until(lambda: 3 in other)
    await node.stop("other")
    assert (seen, node.channels.members("bus.7")) == ([1, 2], ())


@both
@once
async def test_only_a_subscriber_that_asks_gets_the_kept_message(sim, kind):
    node = await sim.start("a")
    await node.channels.send("bus.7", 1, keep=True)
    await node.start("first", kind, first := [])
    await node.start("second", kind, second := [], kept=True)
    await send(node, [2])
    await until(lambda: first and len(second) == 2)
    assert (first, second) == ([2], [1, 2])


@both
@once
async def test_a_shutdown_empties_the_queues(sim, kind):
    node = await sim.start("a")
    await node.start("viewer", kind, seen := [], pause=0.01)
    await send(node, range(30))
    await sim.stop("a")
    assert seen == [*range(30)]


@pytest.mark.parametrize(
    ("method", "remedy"),
    [
        ("unmarked", "marked @cast"),
        ("leave", "marked @cast"),
        ("sleep", "for a function, use join"),
        ("crash", "must take the value"),
    ],
)
@once
async def test_a_wrong_method_is_refused(sim, method, remedy):
    node = await sim.start("a")
    with pytest.raises(ConfigError, match=remedy):
        await node.start("viewer", Viewer, [], method)
    with pytest.raises(ConfigError, match="subscribe in its init"):
        node.channels.subscribe("bus.*", Viewer([]).count)
    assert node.channels.members("bus.7") == ()


@once
async def test_an_entity_is_refused(sim, own_names):
    class Reader(Entity, kind="reader"):
        @call
        def listen(self):
            self.node.channels.subscribe("news", self.heard)

        @cast
        def heard(self, value): ...

    node = await sim.start("a", entities=[Reader])
    with pytest.raises(RemoteFault, match="keeps the keys of the subscribers"):
        await node.entity(Reader, 1).call(Reader.listen)


@once
async def test_another_channel_does_not_visit_the_subscribers(sim, monkeypatch):
    node, seen, visited = await sim.start("web"), [], set()
    for number in range(5):
        await node.start(f"viewer{number}", Viewer, seen)

    def spy(subscription, name):
        visited.add(vars_of(subscription).get("pattern"))
        return object.__getattribute__(subscription, name)

    def vars_of(subscription):
        return object.__getattribute__(subscription, "__dict__")

    await trio.sleep(0.1)
    with monkeypatch.context() as patch:
        patch.setattr(ChannelSubscription, "__getattribute__", spy)
        node.channels.join("news", seen.append, kept=True)
        await node.channels.send("news", 1, keep=True)
        await until(lambda: seen)
        node.channels.leave("news")
    assert visited - {None} == {"news"}
    assert node.channels.members("bus.7") == ("web",)
    assert node.channels.members("news") == ()
