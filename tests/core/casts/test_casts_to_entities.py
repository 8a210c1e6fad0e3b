"""Casts wait for an entity that cannot start yet, or that moves."""

from __future__ import annotations

from typing import ClassVar

import pytest
import trio

from clusterkit import Config, Entity, call, cast, create_client
from clusterkit.entities import waiting_list
from clusterkit.errors import MailboxFull, RemoteFault
from clusterkit.testing import simulate
from tests.promises import Promise
from tests.waiting import until

STORE = "postgresql://db/app"


def journal(got, *, in_init=None):
    """Return a class of entities that note their casts in `got`, by key."""

    class Journal(Entity):
        count = 0

        async def init(self):
            if in_init is not None:
                await in_init(self)

        def dump(self):
            return self.count

        def load(self, value):
            self.count = value

        async def handle_reminder(self, reminder):
            pass

        @cast
        async def put(self, number):
            got.setdefault(self.key, []).append(number)

        @call
        async def ping(self):
            return True

    return Journal


@Promise("cast-is-handled")
@pytest.mark.parametrize("silent", [False, True])
def test_casts_wait_while_the_store_is_away(silent, sim_seed):
    got = {}

    async def main(sim):
        a = await sim.start("a")
        b = await sim.start("b", entities={"j": journal(got)}, store=STORE)
        await a.meet(b.address)
        await trio.sleep(3)
        sim.store(STORE).down(silent=silent)
        for number in range(20):
            await a.cast("j/far", "put", number)
            await b.cast("j/near", "put", number)
            await trio.sleep(0.5)
        with pytest.raises(RemoteFault, match="StoreDown"):
            await a.call("j/far", "ping", timeout=60)
        sim.store(STORE).up()
        await until(lambda: sum(map(len, got.values())) == 40)
        assert got == {"far": [*range(20)], "near": [*range(20)]}
        assert b.statistics().dropped == {}

    simulate(main, seed=sim_seed)


async def save(entity):
    entity.count += 1
    await entity.save()


async def remind(entity):
    await entity.remind("later", after=3600)


@Promise("cast-is-handled")
@pytest.mark.parametrize("in_init", [save, remind])
def test_casts_wait_while_init_cannot_write(in_init, sim_seed):
    got = {}

    async def main(sim):
        kinds = {"j": journal(got, in_init=in_init)}
        b = await sim.start("b", entities=kinds, store=STORE)
        await trio.sleep(3)
        sim.store(STORE).fill()
        await b.cast("j/1", "put", 1)
        await trio.sleep(10)
        assert not got
        sim.store(STORE).heal()
        await until(lambda: got == {"1": [1]})

    simulate(main, seed=sim_seed)


@Promise("lost-cast-leaves-trace")
def test_casts_are_dropped_and_counted_if_init_is_at_fault(sim_seed):
    async def fail(entity):
        entity.count = object()
        await entity.save()

    async def main(sim):
        kinds = {"j": journal({}, in_init=fail)}
        b = await sim.start("b", entities=kinds, store=STORE)
        await b.cast("j/1", "put", 1)
        await until(lambda: b.statistics().dropped == {"actor_ended": 1})

    simulate(main, seed=sim_seed)


async def host_and_sender(sim, cls, **config):
    a = await sim.start("a", config=Config(busy_wait=60, window_records=16))
    b = await sim.start("b", entities={"j": cls}, store=STORE, config=Config(**config))
    await a.meet(b.address)
    await trio.sleep(3)
    return a, b


class Gated(Entity):
    """Is busy with its first cast until `gate` is set."""

    gate: trio.Event
    got: ClassVar[list]

    @cast
    async def put(self, number):
        await self.gate.wait()
        self.got.append((self.key, number))

    @call
    async def ping(self):
        return True


def gated(**attributes):
    return type("Gated", (Gated,), {"gate": trio.Event(), "got": [], **attributes})


@Promise("cast-is-handled")
def test_casts_wait_for_room_on_a_full_host(sim_seed):
    async def main(sim):
        cls = gated()
        a, b = await host_and_sender(sim, cls, max_entities=1)
        sent = [(key, number) for key in "xyz" for number in range(3)]
        for key, number in sent:
            await a.cast(f"j/{key}", "put", number)
        await trio.sleep(10)
        with pytest.raises(MailboxFull, match="max_entities"):
            await a.call("j/y", "ping")
        assert b.statistics().entities[0].active == 1
        assert b.statistics().busy == {"mailbox_full": 1}
        cls.gate.set()
        await until(lambda: cls.got == sent)

    simulate(main, seed=sim_seed)


def test_casts_from_the_full_host_itself_wait_until_its_list_is_full(
    sim_seed, monkeypatch
):
    monkeypatch.setattr(waiting_list, "LIMIT", 2)

    async def main(sim):
        cls = gated()
        _, b = await host_and_sender(sim, cls, max_entities=1)
        sent = [(key, number) for key in "xyz" for number in range(3)]
        for key, number in sent:
            await b.cast(f"j/{key}", "put", number)
        with pytest.raises(MailboxFull, match="max_entities"):
            await b.cast("j/new", "put", 0)
        await trio.sleep(10)
        assert b.statistics().entities[0].active == 1
        cls.gate.set()
        await until(lambda: cls.got == sent)

    simulate(main, seed=sim_seed)


def test_a_full_waiting_list_stops_casts_to_the_whole_kind(sim_seed, monkeypatch):
    monkeypatch.setattr(waiting_list, "LIMIT", 10)

    async def main(sim):
        cls = gated()
        a, b = await host_and_sender(sim, cls, max_entities=2)
        for key in range(100):
            a.cast_nowait(f"j/{key}", "put", 0)
        await trio.sleep(10)
        assert b.statistics().entities[0].mailbox <= 10 + 2 * 16
        with pytest.raises(MailboxFull):
            a.cast_nowait("j/new", "put", 0)
        with pytest.raises(MailboxFull):
            await a.call("j/99", "ping")
        assert await a.ping("b")
        cls.gate.set()
        await a.cast("j/99", "put", 1)
        await until(lambda: len(cls.got) == 101)
        assert [number for key, number in cls.got if key == "99"] == [0, 1]

    simulate(main, seed=sim_seed)


@Promise("cast-is-handled")
@pytest.mark.parametrize("max_entities", [1, 100])
def test_a_host_that_shuts_down_passes_on_held_casts(max_entities, sim_seed):
    class Slow(Entity):
        mailbox = 1

        @cast
        async def put(self, number):
            got.append(number)
            await trio.sleep(0.25)

    async def main(sim):
        a, b = await host_and_sender(sim, Slow, max_entities=max_entities)
        options = {"entities": {"j": Slow}, "config": Config(max_entities=max_entities)}
        await sim.start("c", seeds=[b.address], store=STORE, **options)
        await trio.sleep(3)
        keys = {a.owner(f"{n}", kind="j").id: n for n in range(20)}
        for number in range(100):
            a.cast_nowait(f"j/{keys['bc'[number % 2]]}", "put", number)
        await trio.sleep(1)
        await sim.stop("b")
        await until(lambda: sorted(got) == [*range(100)])

    got = []
    simulate(main, seed=sim_seed)


@Promise("cast-is-handled")
@pytest.mark.parametrize("sender", ["node", "client"])
def test_casts_that_wait_for_room_find_the_next_host(sender, sim_seed):
    async def main(sim):
        cls = gated(mailbox=1)
        a, b = await host_and_sender(sim, cls)
        await sim.start("c", seeds=[b.address], store=STORE, entities={"j": cls})
        await until(lambda: len(a._runtime.router.placement.hosts) == 2)
        key = next(k for k in "0123456789" if a.owner(k, kind="j").id == "b")
        options = {"cookie": "simulated", "platform": sim.platform("web")}
        options |= {"nodes": [a.address], "config": Config(busy_wait=60)}
        async with create_client("web", **options) as client:
            by = a if sender == "node" else client
            await by.call(f"j/{key}", "ping")
            while not by._runtime.kernel.peers["b"].choked:
                await by.cast(f"j/{key}", "put", None)
                await trio.sleep(0.1)
            async with trio.open_nursery() as nursery:
                for number in range(5):
                    nursery.start_soon(by.cast, f"j/{key}", "put", number)
                await trio.sleep(0.1)
                await sim.crash("b")
                cls.gate.set()
            await until(lambda: sorted(cls.got) == [(key, n) for n in range(5)])

    simulate(main, seed=sim_seed)
