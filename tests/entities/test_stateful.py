"""A `StatefulEntity` keeps its typed state through moves, stops and crashes of handlers."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import StrEnum
from types import new_class
from uuid import UUID, uuid4

import pytest
import trio

import clusterkit
from clusterkit import Config, Rejected, StatefulEntity, aio, call, cast, feed, task
from clusterkit.entities.saving.autosave import INTERVAL
from clusterkit.errors import ConfigError, RemoteFault
from clusterkit.events import EntityLost
from clusterkit.testing import simulated
from tests.promises import Promise

from .saves import STORE

once = simulated(seeds=[0])
stores = pytest.mark.parametrize("store", [STORE, None])
bases = pytest.mark.parametrize(
    "base", [StatefulEntity, aio.StatefulEntity], ids=["trio", "asyncio"]
)


class Mode(StrEnum):
    BUS = "bus"
    TRAM = "tram"


@dataclass
class Route:
    id: UUID = field(default_factory=uuid4)
    mode: Mode = Mode.BUS
    stops: deque[str] = field(default_factory=lambda: deque(maxlen=2))


class Vehicle(StatefulEntity[Route], kind="vehicle"):
    @cast
    def stopped(self, stop: str):
        self.state.mode = Mode.TRAM
        self.state.stops.append(stop)

    @call(read_only=True)
    def get(self) -> Route:
        return self.state


def notes(base=StatefulEntity):
    class Notes(base[list[str]], kind="notes"):
        def change(self, note, ending=None):
            self.state.append(0 if ending == "misfit" else note)
            if ending == "bug":
                raise OSError("on purpose")
            if ending == "rejected":
                raise Rejected("on purpose")

        @call
        def by_call(self, *args):
            self.change(*args)

        @cast
        def by_cast(self, *args):
            self.change(*args)

        @cast(concurrent=True)
        async def by_concurrent(self, *args):
            self.change(*args)

        @cast
        def by_timer(self, *args):
            self.send_after(0.01, args)

        async def handle_info(self, message):
            self.change(*message)

        @cast
        async def by_task(self, *args):
            await self.work.start(*args)

        @task
        async def work(self, run, note, ending=None):
            async with run.turn():
                self.change(note, ending)

        @call
        async def saved(self, *args):
            self.change(*args)
            await self.save()

        @call
        async def remind_of(self, ending):
            await self.remind(ending, after=1)

        async def handle_reminder(self, reminder):
            self.change("reminded", reminder.name)

        @call(read_only=True)
        def get(self):
            return self.state

        @feed
        def lines(self):
            return self.state

        def merge(self, value):
            self.state = sorted({*self.state, *value})

    return Notes


async def row_of(node, kind, key):
    return (await node.store.load_encoded(kind, key))[1]


@stores
@once
async def test_a_state_survives_a_rolling_restart_and_an_idle_time(sim, store):
    web = await sim.start("web")
    for name in "ab":
        await sim.start(name, entities=[Vehicle], store=store, seeds=[web.address])
    await sim.converged()
    vehicles = [web.entity(Vehicle, n) for n in range(4)]
    for vehicle in vehicles[1:]:  # the first is only read, and has a random default
        for stop in "xyz":
            await vehicle.cast(Vehicle.stopped, stop)
    before = [await vehicle.call(Vehicle.get) for vehicle in vehicles]
    for name in "ab":
        await sim.stop(name)
        await sim.restart(name)
        await trio.sleep(5)
    await trio.sleep(400)
    assert [await vehicle.call(Vehicle.get) for vehicle in vehicles] == before
    assert (before[1].mode, [*before[1].stops]) == (Mode.TRAM, ["y", "z"])


@Promise("state-survives-bug")
@bases
@stores
@pytest.mark.parametrize("way", ["cast", "concurrent", "timer", "task"])
@once
async def test_a_bug_or_a_misfit_costs_one_message(sim, base, store, way):
    cls = notes(base)
    node = await sim.start("a", entities=[cls], store=store)
    ref, send = node.entity(cls, "k"), getattr(cls, f"by_{way}")
    for args in ["one"], ["lost", "bug"], ["two"], ["lost", "misfit"]:
        await ref.cast(send, *args)
        await trio.sleep(0.1)
    assert await ref.call(cls.get) == ["one", "two"]


@Promise("state-survives-bug")
@stores
@once
async def test_the_changes_of_a_rejected_call_survive_a_later_bug(sim, store):
    cls = notes()
    ref = (await sim.start("a", entities=[cls], store=store)).entity(cls, "k")
    with pytest.raises(Rejected):
        await ref.call(cls.by_call, "one", "rejected")
    with pytest.raises(RemoteFault, match=r"EncodeError.*state\[1\]"):
        await ref.call(cls.by_call, "lost", "misfit")
    assert await ref.call(cls.get) == ["one"]


@Promise("state-survives-bug")
async def test_a_misfit_in_a_save_loses_no_earlier_change(store_url):
    cls = notes()
    options = {"port": 0, "cookie": "a cookie for this test", "store": store_url}
    async with clusterkit.create_cluster("a", entities=[cls], **options) as node:
        ref = node.entity(cls, "k")
        await ref.call(cls.by_call, "one")
        with pytest.raises(RemoteFault, match="EncodeError"):
            await ref.call(cls.saved, "lost", "misfit")
        await ref.call(cls.saved, "two")
        row = await row_of(node, "notes", "k")
    assert row == b'{"version":1,"state":["one","two"]}'


@Promise("state-survives-bug")
@pytest.mark.parametrize("saves", [False, True])
@once
async def test_a_call_fails_if_a_concurrent_crash_drops_its_changes(sim, saves):
    class Notes(notes()):
        @cast(concurrent=True)
        async def crash_soon(self):
            await trio.sleep(0.1)
            self.change("lost", "bug")

        @call
        async def slowly(self):
            await trio.sleep(0.2)
            if saves:
                await self.saved("lost")

    node = await sim.start("a", entities=[Notes], store=STORE)
    ref = node.entity(Notes, "k")
    await ref.call(Notes.by_call, "one")
    await ref.cast(Notes.crash_soon)
    with pytest.raises(RemoteFault, match="another handler has crashed"):
        await ref.call(Notes.slowly)
    assert await ref.call(Notes.get) == ["one"]


@stores
@once
async def test_a_failed_start_after_a_crash_loses_nothing(sim, store):
    endings = [None, "bug", "misfit", None]

    class Notes(notes()):
        async def init(self):
            self.change("init", endings.pop(0))

    ref = (await sim.start("a", entities=[Notes], store=store)).entity(Notes, "k")
    await ref.call(Notes.by_call, "one")
    for _ in range(3):
        with pytest.raises(RemoteFault):
            await ref.call(Notes.by_call, "lost", "bug")
    assert await ref.call(Notes.get) == ["init", "one", "init"]


@stores
@once
async def test_a_watcher_gets_the_state_that_a_crash_has_left(sim, store):
    class Notes(notes()):
        def change(self, note, ending=None):
            self.lines.publish([*self.state, note])
            super().change(note, ending)

    ref = (await sim.start("a", entities=[Notes], store=store)).entity(Notes, "k")
    await ref.call(Notes.by_call, "one")
    async with ref.subscribe(Notes.lines) as updates:
        await ref.cast(Notes.by_cast, "lost", "bug")
        seen = []
        with trio.move_on_after(10):
            async for update in updates:
                seen.append(update.value)
    assert seen[-1] == ["one"]


@once
async def test_a_reminder_that_leaves_a_misfit_is_not_handled(sim):
    cls = notes()
    node = await sim.start("a", entities=[cls], store=STORE)
    await node.entity(cls, "k").call(cls.remind_of, "misfit")
    await trio.sleep(20)
    [statistics] = node.statistics().entities
    assert statistics.crashed > 1


@stores
@once
async def test_a_state_that_could_not_move_is_refused(sim, store):
    cls, config = notes(), Config(max_message=200_000)
    node = await sim.start("a", entities=[cls], store=store, config=config)
    ref = node.entity(cls, "k")
    await ref.call(cls.by_call, "x" * 150_000)
    with pytest.raises(RemoteFault, match="spread it over several keys"):
        await ref.call(cls.by_call, "y" * 150_000)
    assert len(await ref.call(cls.get)) == 1


@once
async def test_a_misfit_of_terminate_loses_only_that_change(sim):
    class Notes(notes()):
        async def terminate(self, reason):
            self.change("lost", "misfit")

        @call
        def leave(self):
            self.exit()

    node = await sim.start("a", entities=[Notes], store=STORE)
    ref = node.entity(Notes, "k")
    async with node.events(EntityLost) as events:
        await ref.call(Notes.by_call, "one")
        await ref.call(Notes.leave)
        assert "its last changes" in (await anext(aiter(events))).reason
    assert await ref.call(Notes.get) == ["one"]


@once
async def test_a_background_save_passes_over_a_half_changed_state(sim):
    class Notes(notes()):
        @call(concurrent=True)
        async def slowly(self):
            self.state.append(None)
            await trio.sleep(2 * INTERVAL)
            self.state[-1] = "two"

    node = await sim.start("a", entities=[Notes], store=STORE)
    ref = node.entity(Notes, "k").within(60)
    await ref.call(Notes.by_call, "one")
    await ref.call(Notes.slowly)
    await trio.sleep(2 * INTERVAL)
    assert b'["one","two"]' in await row_of(node, "notes", "k")


@once
async def test_only_a_changed_state_has_a_row_and_none_deletes_it(sim):
    class Maybe(StatefulEntity[int | None], kind="maybe"):
        @call
        def put(self, value):
            self.state = value

    cls = notes()
    node = await sim.start("a", entities=[cls, Maybe], store=STORE)
    await node.entity(cls, "k").call(cls.get)
    for value, row in (7, b'{"version":1,"state":7}'), (None, None):
        await node.entity(Maybe, "k").call(Maybe.put, value)
        await trio.sleep(2 * INTERVAL)
        assert await row_of(node, "maybe", "k") == row
    assert await row_of(node, "notes", "k") is None


@once
async def test_merge_gets_the_state_of_the_other_side(sim):
    cls = notes()
    a = await sim.start("a", entities=[cls])
    b = await sim.start("b", entities=[cls], seeds=[a.address])
    await sim.converged()
    sim.partition(["a"], ["b"])
    await trio.sleep(30)
    for node, note in (a, "one"), (b, "two"):
        await node.entity(cls, "k").call(cls.by_call, note)
    sim.heal()
    await trio.sleep(30)
    assert await a.entity(cls, "k").call(cls.get) == ["one", "two"]


@once
async def test_a_state_in_the_constructor_is_refused(sim):
    class Early(StatefulEntity[list[str]], kind="early"):
        def __init__(self):
            self.state = []

        @call
        def get(self): ...

    node = await sim.start("a", entities=[Early])
    with pytest.raises(RemoteFault, match=r"from initial\(\)"):
        await node.entity(Early, "k").call(Early.get)


@pytest.mark.parametrize(
    ("state", "body", "remedy"),
    [
        (list[Callable[[], None]], {}, "cannot be stored"),
        (int, {"dump": lambda self: 1}, "as version 0"),
        (int, {"state": 0}, r"from initial\(\)"),
        (int, {"migrate": lambda old, version: old}, "@staticmethod"),
    ],
)
def test_a_wrong_class_is_refused_at_its_statement(state, body, remedy):
    with pytest.raises(ConfigError, match=remedy):
        new_class(
            "Wrong",
            (StatefulEntity[state],),
            exec_body=lambda names: names.update(body),
        )
