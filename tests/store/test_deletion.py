"""`store.delete` and `store.keys`, and values in tables that cannot be decoded."""

import msgpack
import pytest

from clusterkit import Entity, aio, blocking, call
from clusterkit.errors import ConfigError, DecodeError, NotSaved, Stale
from tests.fronts.aio.running import HERE, on_asyncio
from tests.marks import few_seeds
from tests.promises import Promise
from tests.store.faults import losing_the_answer
from tests.store.nodes import node_with

GONE = msgpack.ExtType(11, msgpack.packb(["NoLongerRegistered", {}]))


async def test_a_value_that_cannot_be_decoded_is_listed_and_deleted(store_url):
    async with node_with(store_url) as node:
        store = node.store
        version = await store.save_encoded("user", "ann", 0, msgpack.packb(GONE))
        for kind, key in [("user", "bob"), ("user", "al"), ("other", "ann")]:
            await store.save(kind, key, 0, 1)
        with pytest.raises(DecodeError):
            await store.load("user", "ann")
        assert [key async for key in store.keys("user", "a")] == ["al", "ann"]
        assert [await store.delete("user", "ann") for _ in "12"] == [True, False]
        assert [key async for key in store.keys("user")] == ["al", "bob"]
        with pytest.raises(Stale):
            await store.save("user", "ann", version, "from the past")
        await store.save("user", "ann", 0, "new")
        with pytest.raises(Stale):
            await store.save("user", "ann", version, "from the past")
        assert (await store.load("other", "ann"))[1] == 1


@few_seeds
async def test_reserved_kinds_and_a_missing_store_are_refused(sim):
    with_store, without = await sim.start("a", store="app.db"), await sim.start("b")
    for node, kind in [(with_store, "_table:t"), (with_store, 5), (without, "k")]:
        with pytest.raises(ConfigError):
            await node.store.delete(kind, "a")
        with pytest.raises(ConfigError):
            node.store.keys(kind)


@few_seeds
async def test_a_field_that_cannot_be_decoded_holds_up_no_other(sim):
    store = (await sim.start("a", store="app.db")).store
    table = store.table("t")
    for key in "hk":
        await store.save_encoded("_table:t", key, 0, msgpack.packb({"old": GONE}))
    assert await table.set_field("h", "new", (1, 2))
    assert await table.get_field("h", "new") == (1, 2)
    with pytest.raises(DecodeError, match="NoLongerRegistered"):
        await table.get_field("h", "old")
    assert await table.delete_field("h", "old")
    assert await table.delete("k")
    assert [item async for item in table.items()] == [("h", {"new": (1, 2)})]


class Account(Entity):
    cents = 0

    def dump(self):
        return self.cents

    def load(self, value):
        self.cents = value

    def handle_reminder(self, reminder):
        pass

    @call
    async def add(self):
        self.cents += 1
        await self.save()
        await self.remind("interest", after=3_600)
        return self.cents


@Promise("stale-save-refused")
async def test_an_entity_loses_its_reminders_and_cannot_save_the_past(store_url):
    async with node_with(store_url, entities={"account": Account}) as node:
        for key in "ab":
            await node.call(f"account/{key}", "add")
        assert await node.store.delete("account", "a")
        assert await node.store.database().read("select key from ck_reminder") == [
            ("b",)
        ]
        with pytest.raises(NotSaved):
            await node.call("account/a", "add")
        assert await node.call("account/a", "add") == 1


@Promise("save-is-never-lost")
@few_seeds
async def test_a_repeated_delete_spares_a_later_value(sim):
    a, b = [(await sim.start(name, store="app.db")).store for name in "ab"]
    await a.save("k", "a", 0, "old")
    done = await losing_the_answer(sim, a.delete("k", "a"), lambda: b.load("k", "a"))
    assert done is True
    await a.save("k", "a", 0, "old")
    error = await losing_the_answer(
        sim, a.delete("k", "a"), lambda: b.save("k", "a", 0, "new")
    )
    assert (error.outcome, (await a.load("k", "a"))[1]) == ("unknown", "new")


@on_asyncio
async def test_on_asyncio(sqlite_url):
    async with aio.create_cluster("a", store=sqlite_url, **HERE) as node:
        for key in "ab":
            await node.store.save("k", key, 0, 1)
        assert await node.store.delete("k", "a")
        assert [key async for key in node.store.keys("k")] == ["b"]


def test_in_a_thread(sqlite_url):
    with blocking.create_cluster("a", store=sqlite_url, **HERE) as node:
        for key in "ab":
            node.store.save("k", key, 0, 1)
        assert node.store.delete("k", "a")
        assert list(node.store.keys("k")) == ["b"]
