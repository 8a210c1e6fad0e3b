"""How one host judges another by its pulse, beat by beat, on a real database."""

from random import Random
from types import SimpleNamespace

import pytest

from clusterkit.clock import SECOND
from clusterkit.composition.table_queues.pulse import Pulse
from clusterkit.errors import StoreDown
from tests.promises import Promise
from tests.store.nodes import node_with


class Machine:
    """The database, the kernel and the members that some pulses share."""

    def __init__(self, database):
        self.in_sight, self.ended, self.is_down = set(), set(), False
        self._database, self._rng = database, Random(0)

    def pulse(self, name):
        platform = SimpleNamespace(
            rng=self._rng, process=lambda: name, has_ended=self.ended.__contains__
        )
        return Pulse(name, self, platform, lambda: self.in_sight)

    async def pair(self, name="other", *, is_stopping=False):
        """Return a judge, and a host whose latest beat it has just seen."""
        judge, other = self.pulse("judge"), self.pulse(name)
        await other.beat(is_busy=True, is_stopping=is_stopping)
        await after(1, judge, other)
        return judge, other

    async def transact(self, work):
        if self.is_down:
            raise StoreDown("an invented outage", "not done")
        return await self._database.transact(work)

    async def age(self, pulse, seconds):
        sql = "update ck_state set stamp = stamp - :age where key = :key"
        values = {"age": seconds * SECOND, "key": pulse.owner}
        await self.transact(lambda it: it.execute(sql, **values))

    async def stamps(self):
        sql = "select key, stamp from ck_state where kind = '_pulse'"
        return dict(await self._database.read(sql))


@pytest.fixture
async def machine(store_url):
    async with node_with(store_url) as node:
        yield Machine(node._optional.store.database())


async def beat(pulse, *, is_busy=False):
    await pulse.beat(is_busy=is_busy, is_stopping=False)


async def after(beats, judge, other):
    for _ in range(beats):
        judge.watch({other.owner})
        await beat(judge)
    return judge.state_of(other.owner)


@Promise("django-task-restarts")
async def test_a_host_is_dead_once_it_has_missed_30_beats_in_a_row(machine, store_url):
    judge, other = await machine.pair()
    assert await after(29, judge, other) == "alive"
    await beat(other, is_busy=True)
    assert await after(1 + 29, judge, other) == "alive"
    assert await after(1, judge, other) == "dead"


async def test_a_host_without_a_row_has_30_beats_too(machine):
    pair = machine.pulse("judge"), machine.pulse("other")
    assert [await after(n, *pair) for n in (29, 1)] == ["alive", "dead"]


async def test_a_beat_counts_although_the_clock_was_set_back(machine):
    judge, other = await machine.pair()
    await after(29, judge, other)
    await machine.age(other, 3600)
    assert await after(2, judge, other) == "alive"


async def test_an_outage_counts_against_nobody(machine):
    judge, other = await machine.pair()
    machine.is_down = True
    for _ in range(40):
        with pytest.raises(StoreDown):
            await beat(judge)
    machine.is_down = False
    assert [await after(n, judge, other) for n in (29, 1)] == ["alive", "dead"]


async def test_a_silent_host_lives_while_it_is_in_sight(machine):
    pair = await machine.pair()
    machine.in_sight = {"judge", "other"}
    assert await after(31, *pair) == "alive"
    machine.in_sight = {"judge"}
    assert await after(0, *pair) == "dead"


async def test_a_namesake_is_judged_by_its_pulse_alone(machine):
    pair = await machine.pair("judge")
    machine.in_sight = {"judge"}
    assert [await after(n, *pair) for n in (29, 1)] == ["alive", "dead"]


async def test_nobody_waits_if_the_kernel_knows_that_a_host_has_ended(machine):
    pair = await machine.pair()
    machine.in_sight = {"judge", "other"}
    machine.ended.add("other")
    assert await after(0, *pair) == "dead"


async def test_a_host_that_ends_in_its_shutdown_has_not_died(machine):
    pair = await machine.pair(is_stopping=True)
    assert [await after(n, *pair) for n in (29, 1)] == ["alive", "stopped"]


async def test_the_beats_that_an_idle_host_has_missed_are_forgotten(machine):
    judge, other = await machine.pair()
    await after(29, judge, other)
    judge.watch(set())
    assert await after(2, judge, other) == "alive"


async def test_an_idle_host_writes_only_its_first_beat(machine):
    await beat(pulse := machine.pulse("idle"))
    await machine.age(pulse, 1)
    stamps = await machine.stamps()
    await beat(pulse)
    assert await machine.stamps() == stamps
    await beat(pulse, is_busy=True)
    assert (await machine.stamps())[pulse.owner] > stamps[pulse.owner]


async def test_a_new_host_deletes_the_rows_that_are_a_day_old(machine):
    kept, old, new = map(machine.pulse, ["kept", "old", "new"])
    for pulse, age in (kept, 86_400 - 300), (old, 86_400 + 1):
        await beat(pulse)
        await machine.age(pulse, age)
    await beat(new)
    assert (await machine.stamps()).keys() == {kept.owner, new.owner}
