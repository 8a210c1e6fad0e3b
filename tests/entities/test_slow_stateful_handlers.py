"""What a `StatefulEntity` keeps while one of its ordinary handlers waits."""

import asyncio  # noqa: TID251
import logging
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf

import pytest
import trio

from clusterkit import Config, Rejected, StatefulEntity, aio, call, cast, stream, task
from clusterkit.actors.time_limits import waiting_line
from clusterkit.entities.saving.autosave import INTERVAL
from clusterkit.entities.stateful_activation import ENVELOPE
from clusterkit.errors import ClusterError, RemoteFault
from clusterkit.testing import simulated
from clusterkit.values.rows.row import StateCodec
from tests.promises import Promise

from .saves import STORE

once = simulated(seeds=[0])
stores = pytest.mark.parametrize("store", [STORE, None])
bases = pytest.mark.parametrize(
    "base", [StatefulEntity, aio.StatefulEntity], ids=["trio", "asyncio"]
)


@dataclass
class Till:
    cash: int = 100
    banked: int = 0
    notes: list[str] = field(default_factory=list)


def shop(base):
    sleep = trio.sleep if base is StatefulEntity else asyncio.sleep

    class Shop(base[Till], kind="shop"):
        idle = inf

        def init(self):
            self.notes, self.handed = self.state.notes, []

        @cast
        async def bank(self, seconds=1, crashes=True):
            till = self.state
            self.handed.append(till.notes)
            till.cash -= 20
            await sleep(seconds * 0.3)
            till.cash -= 10
            await sleep(seconds * 0.7)
            if crashes:
                raise OSError("on purpose")
            till.banked += 30

        @call
        async def bank_slowly(self, seconds):
            await self.bank(seconds, crashes=False)

        @cast
        def bank_by_timer(self):
            self.send_after(0.01, "bank")

        async def handle_info(self, message):
            await self.bank()

        @call(concurrent=True)
        async def poll(self, how):
            till = self.state
            await sleep(0.5)
            if how == "rejects":
                raise Rejected("on purpose")
            if how == "saves":
                await self.save()
            return till.cash + self.state.banked

        @stream
        async def follow(self, stream):
            await sleep(0.5)
            await stream.send(self.state.cash)

        @call(concurrent=True)
        async def write(self, how, after):
            notes = self.state.notes
            if how == "task":
                await self.later_note.start(notes, after)
            await sleep(after)
            match how:
                case "state":
                    self.state.notes.append("kept")
                case "alias":
                    notes.append("kept")
                case "attribute":
                    self.notes.append("kept")
                case "handed":
                    self.handed.pop().append("kept")
            await sleep(0.6 - after)

        @task
        async def later_note(self, run, notes, after):
            await sleep(after)
            self.notes.append("kept")

        @call(concurrent=True)
        async def wait(self):
            await sleep(5)

        @call
        async def count(self, steps):
            for _ in range(steps):
                self.state.banked += 1
                await sleep(0.001)

        @call(cancellable=True)
        async def misfit_for_a_while(self):
            self.state.notes.append(None)
            await sleep(5)

        @call
        def note(self, text):
            self.state.notes[:] = [text]

        @cast
        def follow_up(self, text):
            self.state.notes[:] = [
                self.state.notes[0][:2] + self.state.notes[0][-1] + text
            ]

        @call
        async def bank_at_the_rescue(self):
            self.state.cash -= 30
            while self._clusterkit_process.stored._lock is None:  # no save has begun
                await sleep(0.0005)
            self.state.banked += 30

        @call(read_only=True)
        def get(self):
            return self.state

    return Shop


async def beside_a_crash(sim, cls, store, other, bank="bank"):
    """Return the state that is left if `bank` crashes after another call has ended."""
    ref = (await sim.start("a", entities=[cls], store=store)).entity(cls, "k")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(other, ref)
        await trio.sleep(0.1)
        await ref.cast(getattr(cls, bank))
    await trio.sleep(2 * INTERVAL)
    if store:
        ref = (await sim.restart("a")).entity(cls, "k")
    return await ref.within(30).call(cls.get)


@Promise("poll-keeps-no-half-change")
@bases
@pytest.mark.parametrize(
    ("how", "bank", "store"),
    [
        ("reads", "bank", STORE),
        ("reads", "bank_by_timer", None),
        ("rejects", "bank", None),
        ("saves", "bank", STORE),
        ("is cancelled", "bank", None),
        ("streams", "bank", None),
    ],
)
@once
async def test_a_poll_that_changes_nothing_keeps_no_half_change(
    sim, base, how, bank, store
):
    cls = shop(base)

    async def poll(ref):
        with suppress(Rejected), trio.move_on_after(0.3 if "cancel" in how else 5):
            if how == "streams":
                async with ref.stream(cls.follow) as items:
                    assert [item async for item in items] == [70]
            else:
                assert await ref.call(cls.poll, how) == 70

    assert await beside_a_crash(sim, cls, store, poll, bank) == Till()


@Promise("state-survives-bug")
@bases
@pytest.mark.parametrize("after", [0.2, 0.5], ids=["between steps", "after them"])
@pytest.mark.parametrize("how", ["state", "alias", "attribute", "handed", "task"])
@once
async def test_an_answered_change_survives_the_crash_beside_it(sim, base, how, after):
    cls = shop(base)
    till = await beside_a_crash(
        sim, cls, None, lambda ref: ref.call(cls.write, how, after)
    )
    assert till.notes == ["kept"]


@bases
@once
async def test_a_poll_is_answered_while_a_handler_waits_at_a_known_line(sim, base):
    cls = shop(base)
    node = await sim.start("a", entities=[cls])
    ref = node.entity(cls, "k")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ref.call, cls.write, "state", 0.5)
        await trio.sleep(0.1)
        await ref.cast(cls.bank, 3, crashes=False)
    assert __file__ in waiting_line(node._runtime.registry.get("shop/k").task)
    assert await ref.call(cls.get) == Till(70, 30, ["kept"])


@once
async def test_many_waits_beside_a_poll_encode_a_large_state_a_few_times(
    sim, monkeypatch
):
    cls, write, rows = shop(StatefulEntity), StateCodec.write, []
    ref = (await sim.start("a", entities=[cls])).entity(cls, "k").within(60)
    await ref.call(cls.note, "x" * 100_000)
    monkeypatch.setattr(StateCodec, "write", lambda *a: rows.append(1) or write(*a))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ref.call, cls.wait)
        await trio.sleep(0.1)
        await ref.call(cls.count, 200)
    assert len(rows) < 20
    assert (await ref.call(cls.get)).banked == 200


@bases
@once
async def test_the_misfit_of_a_cancelled_handler_is_no_crash(sim, base):
    cls = shop(base)
    node = await sim.start("a", entities=[cls])
    ref = node.entity(cls, "k")
    with trio.move_on_after(1):
        await ref.call(cls.misfit_for_a_while)
    await ref.call(cls.note, "fits")
    assert node.statistics().entities[0].crashed == 0


async def busy_host(sim, cls, store, seconds=300):
    """Return a host whose entity has answered a call, and is in a slow handler."""
    old = await sim.start("old", entities=[cls], store=store)
    await old.entity(cls, "k").call(cls.note, "answered")
    await old.entity(cls, "k").cast(cls.bank, seconds, crashes=False)
    return old


async def second_host(sim, cls, store, old):
    new = await sim.start("new", entities=[cls], store=store, seeds=[old.address])
    await sim.converged()
    await trio.sleep(1)  # until each knows that the other is a host
    return new.entity(cls, "k").within(60)


@Promise("slow-handler-loses-no-state")
@bases
@stores
@pytest.mark.parametrize("end", ["stop", "leave", "remove"])
@once
async def test_a_slow_handler_costs_only_its_own_changes(sim, base, store, end, caplog):
    cls = shop(base)
    old = await busy_host(sim, cls, store)
    ref = await second_host(sim, cls, store, old)
    with caplog.at_level(logging.WARNING):
        if end == "remove":
            await sim.nodes["new"].gossip.remove("old")
        else:
            await (sim.stop("old") if end == "stop" else old.gossip.leave())
    assert await ref.call(cls.get) == Till(notes=["answered"])
    assert "entities_lost" not in caplog.text


@Promise("slow-handler-loses-no-state")
@bases
@stores
@once
async def test_a_handler_that_ends_within_the_shutdown_keeps_its_work(sim, base, store):
    cls = shop(base)
    ref = await second_host(sim, cls, store, await busy_host(sim, cls, store, 7))
    await sim.stop("old")
    assert await ref.call(cls.get) == Till(70, 30, ["answered"])


@Promise("slow-handler-loses-no-state")
@bases
@pytest.mark.parametrize("end", ["crash", "stop"])
@once
async def test_a_lone_host_saves_behind_a_slow_handler(sim, base, end):
    cls = shop(base)
    old = await busy_host(sim, cls, STORE)
    if end == "crash":
        await trio.sleep(2 * INTERVAL + 1)
        await sim.crash("old")
    else:
        await old.shutdown(timeout=1)  # before any background save
    ref = (await sim.restart("old")).entity(cls, "k").within(60)
    assert await ref.call(cls.get) == Till(notes=["answered"])


@Promise("slow-handler-loses-no-state")
@once
async def test_a_host_without_its_store_hands_the_state_over(sim):
    cls = shop(StatefulEntity)
    old = await busy_host(sim, cls, STORE)
    ref = await second_host(sim, cls, STORE, old)
    sim.store(STORE).down()
    await sim.stop("old")
    sim.store(STORE).up()
    assert await ref.call(cls.get) == Till(notes=["answered"])


@Promise("move-loses-nothing")
@stores
@once
async def test_a_move_between_running_hosts_waits_for_a_slow_handler(sim, store):
    cls = shop(StatefulEntity)
    old = await busy_host(sim, cls, store, 40)
    ref = await second_host(sim, cls, store, old)
    old.set_online(False)
    assert await ref.call(cls.get) == Till(70, 30, ["answered"])


@stores
@once
async def test_a_handler_that_ends_after_the_handover_fails(sim, store):
    cls = shop(StatefulEntity)
    old = await sim.start("old", entities=[cls], store=store)
    mine = old.entity(cls, "k").within(60)
    await mine.call(cls.note, "answered")

    async def bank():
        with pytest.raises(ClusterError, match="could not wait"):
            await mine.call(cls.bank_slowly, 30)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(bank)
        ref = await second_host(sim, cls, store, old)
        await old.gossip.leave()
    assert await ref.call(cls.get) == Till(notes=["answered"])


@Promise("slow-handler-loses-no-state")
@once
async def test_a_handler_that_ends_during_the_last_save_fails(sim):
    cls = shop(StatefulEntity)
    old = await sim.start("old", entities=[cls], store=STORE)
    mine = old.entity(cls, "k").within(60)
    await mine.call(cls.note, "answered")

    async def bank():
        with pytest.raises(ClusterError, match="could not wait"):
            await mine.call(cls.bank_at_the_rescue)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(bank)
        await trio.sleep(0.01)
        await old.shutdown(timeout=1)  # before any background save
    ref = (await sim.restart("old")).entity(cls, "k").within(60)
    assert await ref.call(cls.get) == Till(notes=["answered"])


@Promise("slow-handler-loses-no-state")
@stores
@pytest.mark.parametrize("size", [2, 12_000], ids=["small", "one in a message"])
@once
async def test_a_leaving_host_passes_on_what_is_queued(sim, store, size):
    cls, notes = shop(StatefulEntity), ["a" * size, "b" * size]
    options = {"entities": [cls], "store": store, "config": SMALL}
    old = await sim.start("old", **options)
    mine, seen = old.entity(cls, "k").within(60), []
    await mine.call(cls.note, notes[0])
    await mine.cast(cls.bank, 30, crashes=False)
    await mine.cast(cls.follow_up, notes[1])
    await mine.cast(cls.follow_up, "c")
    new = await sim.start("new", seeds=[old.address], **options)
    await sim.converged()
    await trio.sleep(1)

    async def read():
        seen.append(await new.entity(cls, "k").within(60).call(cls.get))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        await old.gossip.leave()
    await trio.sleep(30)
    await read()
    assert seen == 2 * [Till(notes=["aabc"])]


SMALL = Config(max_message=20_000)
EMPTY = len(b'{"version":1,"state":{"cash":100,"banked":0,"notes":[""]}}')


async def many_slow_states(sim, cls):
    """Return a host whose states take 12 s to hand over, since each fills a message."""
    options, text = {"entities": [cls], "config": SMALL}, "x" * 12_000
    old = await sim.start("old", **options)
    for key in range(30):
        await old.entity(cls, key).call(cls.note, text)
        await old.entity(cls, key).cast(cls.bank, 300, crashes=False)
    await sim.start("new", seeds=[old.address], **options)
    await sim.converged()
    await trio.sleep(1)
    sim.network.everywhere(delay=0.2)
    return old


@Promise("slow-handler-loses-no-state")
@pytest.mark.parametrize("end", ["stop", "leave"])
@once
async def test_a_host_hands_states_over_for_as_long_as_that_advances(sim, end):
    cls = shop(StatefulEntity)
    old = await many_slow_states(sim, cls)
    await (sim.stop("old") if end == "stop" else old.gossip.leave())
    refs = [sim.nodes["new"].entity(cls, key).within(60) for key in range(30)]
    assert [len((await ref.call(cls.get)).notes) for ref in refs] == [1] * 30


@once
async def test_a_given_timeout_also_limits_the_handover_of_states(sim):
    old = await many_slow_states(sim, shop(StatefulEntity))
    began = sim.now
    await old.shutdown(timeout=4)
    assert sim.now - began <= 4


@once
async def test_a_store_that_hangs_does_not_prolong_a_shutdown_for_long(sim):
    cls = shop(StatefulEntity)
    await busy_host(sim, cls, STORE)
    sim.store(STORE).latency(1000)
    began = sim.now
    await sim.stop("old")
    assert sim.now - began < 20


@Promise("move-loses-nothing")
@once
async def test_a_state_at_its_limit_moves(sim):
    cls, key = shop(StatefulEntity), "k" * 128
    text = "x" * (SMALL.max_message - ENVELOPE - EMPTY)
    old = await sim.start("old", entities=[cls], config=SMALL)
    await old.entity(cls, key).call(cls.note, text)
    with pytest.raises(RemoteFault, match="spread it over several keys"):
        await old.entity(cls, key).call(cls.note, text + "x")
    new = await sim.start("new", entities=[cls], config=SMALL, seeds=[old.address])
    await sim.converged()
    await sim.stop("old")
    assert (await new.entity(cls, key).call(cls.get)).notes == [text]


@once
async def test_a_stored_state_beyond_that_limit_still_changes(sim):
    cls = shop(StatefulEntity)
    node = await sim.start("a", entities=[cls], store=STORE, config=SMALL)
    text = b"x" * (SMALL.max_message - EMPTY - 1)
    row = b'{"version":1,"state":{"cash":100,"banked":0,"notes":["%s"]}}' % text
    await node.store.save_encoded("shop", "k", 0, row)
    ref = node.entity(cls, "k")
    await ref.call(cls.count, 10)
    with pytest.raises(RemoteFault, match="spread it over several keys"):
        await ref.call(cls.count, 90)
    assert (await ref.call(cls.get)).banked == 10
