"""Casts wait for an entity that cannot start yet."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Entity, call, cast
from clusterkit.errors import RemoteFault
from clusterkit.testing import simulate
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
