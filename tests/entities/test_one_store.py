"""A host stops at its start if a member keeps one of its kinds in a store that it lacks."""

import shutil

import pytest
import trio

from clusterkit import DurableEntity, Entity, StatefulEntity, call, cast
from clusterkit.errors import ConfigError
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import eventually

once = simulated(seeds=[0])


class Durable(DurableEntity[int], kind="account"):
    @call
    def add(self, cents: int) -> int:
        self.state += cents
        return self.state

    @call
    def tip(self) -> None:
        self.state += 1


class Stateful(StatefulEntity[int], kind="account"):
    @call
    def add(self, cents: int) -> int:
        self.state += cents
        return self.state

    @cast
    def tip(self) -> None:
        self.state += 1


class Cache(Entity, kind="cache"):
    @call
    def where(self) -> str:
        return self.node.name


class Dumped(Entity, kind="account"):
    cents = 0

    def dump(self) -> int:
        return self.cents

    def load(self, cents: int) -> None:
        self.cents = cents

    @call
    def add(self, cents: int) -> int:
        self.cents += cents
        return self.cents

    @cast
    def tip(self) -> None:
        self.cents += 1


class Mail(Durable, kind="mail"):
    pass


async def add_to_all(node, cls, cents):
    return {await node.entity(cls, key).call(cls.add, cents) for key in range(12)}


@Promise("hosts-have-one-store")
@pytest.mark.parametrize(
    ("cls", "store"),
    [(Durable, "b.db"), (Stateful, "b.db"), (Stateful, None), (Dumped, "b.db")],
)
@simulated(seeds=range(3))
async def test_a_host_with_another_store_stops_and_loses_nothing(sim, cls, store):
    sim.network.everywhere(delay=0.002, spread=0.002)
    a = await sim.start("a", entities=[cls], store="a.db")
    rounds = 40

    async def use(key):
        account = a.entity(cls, key)
        for done in range(rounds):
            await (account.call if cls is Durable else account.cast)(cls.tip)
            assert await account.call(cls.add, 100) == 101 * (done + 1)
            await trio.sleep(0.005)

    async with trio.open_nursery() as nursery:
        for key in range(12):
            nursery.start_soon(use, key)
        await trio.sleep(0.05)
        options = {"store": store, "seeds": [a.address], "may_end_with": ConfigError}
        await sim.start("b", entities=[cls], **options)
    await eventually(lambda: [*sim.nodes] == ["a"], 5)
    assert await add_to_all(a, cls, 0) == {101 * rounds}


@once
async def test_a_host_may_bring_a_store_to_hosts_without_one(sim, caplog):
    a = await sim.start("a", entities=[Stateful])
    await add_to_all(a, Stateful, 5)
    b = await sim.start("b", entities=[Stateful], store="db", seeds=[a.address])
    await trio.sleep(5)
    assert [r.fields["kind"] for r in caplog.records if r.event == "store_missing"] == [
        "account"
    ]
    await sim.stop("a")
    assert await add_to_all(b, Stateful, 0) == {5}


@once
async def test_only_shared_kinds_that_save_something_need_one_store(sim):
    a = await sim.start("a", entities=[Durable, Cache], store="a.db")
    await sim.start("b", entities=[Mail, Cache], store="b.db", seeds=[a.address])
    await sim.start("c", entities=[Cache], seeds=[a.address])
    await trio.sleep(6)
    hosts = {await a.entity(Cache, key).call(Cache.where) for key in range(30)}
    assert hosts == {"a", "b", "c"}


@once
async def test_hosts_move_to_another_store_after_a_stop(sim):
    a = await sim.start("a", entities=[Durable], store="old.db", disk=True)
    options = {"entities": [Durable], "seeds": [a.address], "disk": True}
    await sim.start("b", store="old.db", **options)
    await trio.sleep(3)
    for name in "ab":
        await sim.crash(name)
    for name in "ab":
        node = await sim.start(name, store="new.db", **options)
    await trio.sleep(6)
    assert await add_to_all(node, Durable, 1) == {1}


@Promise("hosts-have-one-store")
async def test_a_second_name_of_a_store_is_fine_and_another_store_is_not(
    store_url, tmp_path
):
    if "://" in store_url:
        alias = store_url + "&?"["?" not in store_url] + "application_name=b"
    else:
        alias = tmp_path / "link.db"
        alias.symlink_to(store_url)
    async with node_with(store_url, entities=[Durable]) as a:
        options = {"entities": [Durable], "seeds": [a.address]}
        await add_to_all(a, Durable, 5)
        async with node_with(str(alias), "b", **options) as b:
            assert await add_to_all(b, Durable, 0) == {5}
        with pytest.raises(ConfigError, match="a keeps the kind 'account'"):
            async with node_with(str(tmp_path / "other.db"), "c", **options):
                await trio.sleep_forever()


async def test_a_copy_of_a_file_cannot_serve_beside_the_original(tmp_path):
    first, copy = str(tmp_path / "a.db"), str(tmp_path / "copy.db")
    async with node_with(first, entities=[Durable]) as a:
        await add_to_all(a, Durable, 5)
    shutil.copy(first, copy)
    async with node_with(copy, entities=[Durable]) as a:
        assert await add_to_all(a, Durable, 0) == {5}
        with pytest.raises(ConfigError, match="no copy of it"):
            async with node_with(first, "b", entities=[Durable], seeds=[a.address]):
                await trio.sleep_forever()
