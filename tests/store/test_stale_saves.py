"""Each form of a stale save is refused: insert, update and delete, alone and in a batch."""

from itertools import product

import pytest
import trio

from clusterkit import call
from clusterkit.entities.saving.stored_value import StoredValue
from clusterkit.errors import NotSaved, Stale
from tests.entities.carts import Cart, cart
from tests.promises import Promise
from tests.store.nodes import node_with, together
from tests.waiting import until

ROWS = """select key, version, stamp, value from ck_state
where kind = 'k' order by key"""

BLOCKED = "select 1 from pg_locks where locktype = 'transactionid' and not granted"


async def with_company(store, save, version):
    """Let a save share its batch with one that is stored, and one that expects `version`."""
    seen, _ = await store.load("company", "fresh")
    result, fresh, stale = await together(
        save,
        store.save("company", "fresh", seen, 1),
        store.save("company", "stale", version, 1),
    )
    assert (type(fresh), type(stale)) == (int, Stale)
    return result


async def alone(store, save, version):
    [result] = await together(save)
    return result


both_statements = pytest.mark.parametrize("run", [alone, with_company])


@Promise("stale-save-refused")
@both_statements
async def test_a_save_of_another_version_changes_no_row(store_url, run):
    async with node_with(store_url) as node:
        store = node.store
        first = await store.save("k", "changed", 0, "first")
        last = await store.save("k", "changed", first, "last")
        deleted = await store.save("k", "deleted", 0, "first")
        await store.save("k", "deleted", deleted, None)
        tombstone, _ = await store.rows().load("k", "deleted")
        stale = [
            *(("changed", version, last) for version in (0, first, last - 1, last + 1)),
            *(("deleted", version, tombstone) for version in (deleted, tombstone + 1)),
            *(("swept", version, last) for version in (1, last)),
        ]
        before = await store.database().read(ROWS)
        for (key, version, found), value in product(stale, ["stale", None]):
            result = await run(store, store.save("k", key, version, value), found)
            assert isinstance(result, Stale), (key, version, value)
            assert await store.database().read(ROWS) == before


@Promise("stale-save-refused")
@Promise("save-is-never-lost")
@both_statements
async def test_a_save_that_has_waited_for_another_writer_is_stale(postgres, run):
    """Its statement still sees the expected version, and only the locked row has another."""
    name = postgres.fresh_name()
    write = f"""insert into {name}_state (kind, key, version, stamp, value)
    values ('k', %s, %s, 7, %s) on conflict (kind, key) do update
    set version = excluded.version, stamp = excluded.stamp, value = excluded.value"""

    async def commit_once_blocked():
        await until(lambda: postgres.execute(BLOCKED))
        rival.execute("commit")

    async with node_with(f"{postgres.url()}&prefix={name}_") as node:
        store, theirs = node.store, node.store.encode("theirs")
        races = [(False, theirs), (True, theirs), (True, None)]
        with postgres.connect() as rival:
            for n, ((exists, data), value) in enumerate(product(races, ["mine", None])):
                key = str(n)
                seen = await store.save("k", key, 0, "first") if exists else 0
                rival.execute("begin")
                rival.execute(write, (key, seen + 1, data))
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(commit_once_blocked)
                    save = store.save("k", key, seen, value)
                    result = await run(store, save, seen + 1)
                assert isinstance(result, Stale), (exists, data, value)
                assert await store.rows().load("k", key) == (seen + 1, data)


@Promise("stale-save-refused")
async def test_of_two_saves_of_one_version_in_a_batch_one_is_stale(store_url):
    async with node_with(store_url) as node:
        store = node.store
        for key, values in {"a": (1, 2), "b": (1, None), "c": (None, 2)}.items():
            seen = await store.save("k", key, 0, 0)
            results = await together(*(store.save("k", key, seen, v) for v in values))
            [winner] = [n for n in (0, 1) if not isinstance(results[n], Stale)]
            assert await store.load("k", key) == (results[winner], values[winner])


class Replacing(Cart):
    @call
    async def replace(self, items):
        self.items = items
        await self.save()


@Promise("stale-save-refused")
@Promise("save-is-never-lost")
@pytest.mark.parametrize("last", ["read", "wrote"])
async def test_an_entity_saves_nothing_over_the_change_of_another(store_url, last):
    changes = [([], ["theirs"]), (["first"], ["theirs"]), (["first"], [])]
    async with node_with(store_url, entities={"cart": Replacing}) as node:
        store = node.store
        for n, ((first, theirs), mine) in enumerate(product(changes, [["mine"], []])):
            key = str(n)
            ref = cart(node, key).within(60)
            if last == "wrote":
                await ref.call(Replacing.replace, first)
            elif first:
                await store.save("cart", key, 0, first)
            assert await ref.call(Cart.get) == first
            seen, _ = await store.load("cart", key)
            version = await store.save("cart", key, seen, theirs or None)
            with pytest.raises(NotSaved) as raised:
                await ref.call(Replacing.replace, mine)
            assert raised.value.outcome == "stale"
            assert await store.load("cart", key) == (version, theirs or None)
            assert await ref.call(Cart.get) == theirs


@Promise("stale-save-refused")
async def test_a_save_in_doubt_excuses_only_its_own_change_of_the_row(store_url):
    async with node_with(store_url) as node:
        store = node.store
        unsure = tuple(StoredValue(0).unconfirmed_with(store.encode("in doubt")))
        for found in ("in doubt", "theirs"):
            seen = await store.save("k", found, 0, "first")
            await store.save("k", found, seen, found)
            row = StoredValue(seen, unsure)
            [error] = await together(
                row.write(store, f"k/{found}", store.encode("mine"))
            )
            _, stored = await store.load("k", found)
            expected = (Stale, found) if found == "theirs" else (type(None), "mine")
            assert (type(error), stored) == expected


@Promise("stale-save-refused")
async def test_a_save_in_doubt_does_not_excuse_the_deletion_by_another(store_url):
    async with node_with(store_url) as node:
        store = node.store
        unsure = tuple(StoredValue(0).unconfirmed_with(store.encode("in doubt")))
        seen = await store.save("k", "a", 0, "first")
        deleted = await store.save("k", "a", seen, None)
        with pytest.raises(Stale):
            await StoredValue(seen, unsure).write(store, "k/a", store.encode("mine"))
        assert await store.load("k", "a") == (deleted, None)


@Promise("stale-save-refused")
async def test_the_repeat_of_a_save_in_doubt_replaces_no_later_change(store_url):
    async with node_with(store_url) as node:
        store, mine = node.store, node.store.encode("mine")
        changes = {"a": (mine, "theirs"), "b": (mine, None), "c": (None, "theirs")}
        for key, (data, theirs) in changes.items():
            unsure = tuple(StoredValue(0).unconfirmed_with(data))
            seen = await store.save("k", key, 0, "first")
            version = await store.save("k", key, seen, theirs)
            with pytest.raises(Stale):
                await StoredValue(seen, unsure).write(store, f"k/{key}", data)
            assert await store.load("k", key) == (version, theirs)
