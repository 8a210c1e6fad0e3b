"""The keys in `always` start by themselves, and return after any end."""

from __future__ import annotations

from typing import ClassVar
from uuid import UUID

import pytest
import trio

import clusterkit
from clusterkit import aio, call, cast
from clusterkit.errors import ConfigError, RemoteFault
from clusterkit.testing import simulated
from tests.promises import Promise

once = simulated(seeds=[0])

FORMS = {
    "without_store": (clusterkit.StatefulEntity[int], None),
    "stored_on_asyncio": (aio.StatefulEntity[int], "db"),
    "durable": (clusterkit.DurableEntity[int], "db"),
}


def singleton(base=clusterkit.StatefulEntity[int]):
    class Stats(base, kind="stats", always=["main"]):
        ticks: ClassVar = []
        failing = ""

        def init(self):
            if self.failing == "init":
                raise ConnectionError
            if self.key == "main":
                self.run_every(1, self.tick)

        def tick(self):
            if self.failing == "tick":
                raise ConnectionError
            self.state += 1
            self.ticks.append((self.node.name, self.state))

        @call
        def finish(self):
            self.exit()

    return Stats


@pytest.fixture(params=FORMS)
def form(request):
    """Return a singleton that ticks each second, and the options of its hosts."""
    base, store = FORMS[request.param]
    cls = singleton(base)
    return cls, {"entities": [cls], "store": store}


async def sole_host(cls, after=12):
    """Return the only host that ticks after some seconds."""
    await trio.sleep(after)
    cls.ticks.clear()
    await trio.sleep(4)
    assert 3 <= len(cls.ticks) <= 5
    [host] = {host for host, _ in cls.ticks}
    return host


@Promise("always-runs")
@once
async def test_it_starts_by_itself_and_outlives_its_hosts(sim, form):
    stats, options = form
    a = await sim.start("a", **options)
    for name in "bc":
        await sim.start(name, seeds=[a.address], **options)
    first = await sole_host(stats, 3)
    _, count = stats.ticks[-1]
    await sim.stop(first)
    second = await sole_host(stats, 2)
    assert stats.ticks[0][1] > count
    await sim.crash(second)
    assert await sole_host(stats, 20) not in (first, second)


@Promise("always-runs")
@once
async def test_it_returns_after_exit_and_after_failures(sim, form):
    stats, options = form
    a = await sim.start("a", **options)
    await a.entity(stats, "main").call(stats.finish)
    assert await sole_host(stats, 1) == "a"
    for stats.failing in "tick", "init":
        await trio.sleep(20)
    stats.failing = ""
    assert await sole_host(stats) == "a"


@once
async def test_it_starts_once_its_first_init_succeeds(sim, form):
    stats, options = form
    stats.failing = "init"
    a = await sim.start("a", **options)
    await trio.sleep(30)
    assert 4 <= a.statistics().entities[0].crashed <= 15
    stats.failing = ""
    assert await sole_host(stats) == "a"


@once
async def test_a_durable_one_ticks_again_after_an_outage(sim):
    stats = singleton(clusterkit.DurableEntity[int])
    await sim.start("a", entities=[stats], store="db")
    await trio.sleep(3)
    sim.store("db").down()
    await trio.sleep(30)
    sim.store("db").up()
    assert await sole_host(stats, 20) == "a"


@Promise("always-runs")
@once
async def test_only_the_listed_keys_never_go_idle(sim):
    events = []

    class Shard(clusterkit.Entity, kind="shard", always=range(2)):
        idle = 1

        def init(self):
            events.append(self.key)

        def terminate(self, reason):
            events.append(f"{self.key} {reason}")

        @call
        def touch(self): ...

    a = await sim.start("a", entities=[Shard])
    await trio.sleep(1)
    await a.entity(Shard, 2).call(Shard.touch)
    await trio.sleep(10)
    assert sorted(events) == ["0", "1", "2", "2 idle"]


@Promise("always-runs")
@once
async def test_only_a_listed_key_commits_its_init_without_a_change(sim):
    reminded = []

    class Nightly(clusterkit.DurableEntity[int], kind="nightly", always=["main"]):
        async def init(self):
            await self.remind("compact", every=10)

        def handle_reminder(self, reminder):
            reminded.append(self.key)

        @call(read_only=True)
        def look(self): ...

    node = await sim.start("a", entities=[Nightly], store="db")
    await node.entity(Nightly, "other").call(Nightly.look)
    await trio.sleep(28)
    assert reminded == ["main", "main"]


@once
async def test_two_hosts_without_seeds_run_one_durable_copy(sim):
    cls = singleton(clusterkit.DurableEntity[int])
    for name in "ab":
        await sim.start(name, entities=[cls], store="db")
    assert await sole_host(cls) in "ab"


@Promise("always-older-copy-stays")
@pytest.mark.parametrize(("old", "new"), ["ab", "ba"])
@once
async def test_the_older_copy_stays_when_hosts_meet(sim, old, new):
    stats = singleton()
    first = await sim.start(old, entities=[stats])
    await trio.sleep(50)
    second = await sim.start(new, entities=[stats])
    await trio.sleep(3)
    await second.meet(first.address)
    await sole_host(stats, 5)
    assert stats.ticks[0][1] > 50


@once
async def test_a_host_that_has_left_starts_no_second_copy(sim):
    stats = singleton()
    a = await sim.start("a", entities=[stats])
    await sim.start("b", entities=[stats], seeds=[a.address])
    first = await sole_host(stats, 3)
    await sim.nodes[first].gossip.leave()
    assert await sole_host(stats) != first


@once
async def test_only_a_listed_key_subscribes_and_again_after_a_restart(sim):
    heard = []

    class Ear(clusterkit.Entity, kind="ear", always=["main"]):
        def init(self):
            self.node.channels.subscribe("news", self.hear)

        @cast
        def hear(self, value: int):
            heard.append(value)
            self.exit()

        @call
        def touch(self): ...

    a = await sim.start("a", entities=[Ear])
    for number in range(2):
        await trio.sleep(1)
        await a.channels.send("news", number)
    with pytest.raises(RemoteFault, match="always="):
        await a.entity(Ear, "other").call(Ear.touch)
    await trio.sleep(1)
    assert heard == [0, 1]


@pytest.mark.parametrize("keys", ["main", True, None, [""], [1.5]], ids=repr)
def test_the_keyword_must_list_keys(keys):
    with pytest.raises(ConfigError, match="key"):

        class Wrong(clusterkit.Entity, kind="wrong", always=keys): ...


@once
async def test_a_mixin_keeps_the_keyword_and_a_subclass_inherits_the_keys(sim):
    class Audited:
        def __init_subclass__(cls, always=False, **others):
            super().__init_subclass__(**others)
            cls.audits = always

    class Lamp(clusterkit.Entity, Audited, kind="lamp", always=True): ...

    class Base(clusterkit.Entity, always=[UUID(int=1), 7]): ...

    class Child(Base, kind="child"): ...

    a = await sim.start("a", entities=[Lamp, Child])
    await trio.sleep(1)
    assert Lamp.audits is True
    assert [kind.active for kind in a.statistics().entities] == [0, 2]


def test_a_list_in_the_body_names_the_keyword():
    with pytest.raises(ConfigError, match=r"class keyword: class Wrong\(…, always="):
        type("Wrong", (clusterkit.Entity,), {"always": ["main"]})
    assert type("Lamp", (clusterkit.Entity,), {"always": ("on",)}).always == ("on",)
