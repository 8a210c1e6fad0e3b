"""Tables on SQLite and PostgreSQL."""

import pytest

from clusterkit.errors import ConfigError, DecodeError, EncodeError, WrongType
from tests.store.nodes import node_with, together


@pytest.fixture
async def store(store_url):
    async with node_with(store_url) as node:
        yield node.store


async def test_values(store):
    table = store.table("t")
    assert await table.get("a", 7) == 7
    await table.set("a", None)
    assert await table.get("a", 7) is await table.setdefault("a", 1) is None
    assert await table.contains("a")
    assert not await store.table("other").contains("a")
    assert [await table.delete("a"), await table.delete("a")] == [True, False]
    (await table.setdefault("a", [1])).append(2)
    assert await store.load("t", "a") == (0, None)
    assert [await table.pop("a"), await table.pop("a", 7)] == [[1], 7]


async def test_sets_and_hashes_end_with_their_last_entry(store):
    table = store.table("t")
    assert [await table.add("s", m) for m in (1, (2, 3), 1)] == [True, True, False]
    assert await table.get("s") == {1, (2, 3)}
    assert [await table.is_member(key, 1) for key in "sx"] == [True, False]
    assert [await table.discard("s", m) for m in (1, (2, 3), 1)] == [True, True, False]
    assert [await table.set_field("h", "f", v) for v in (1, None)] == [True, False]
    assert [await table.get_field("h", f, 7) for f in "fg"] == [None, 7]
    assert [await table.delete_field("h", f) for f in "gff"] == [False, True, False]
    assert await table.count() == 0


async def test_mistakes_change_nothing(store):
    table = store.table("t")
    await table.set("a", 5)
    for name in ("add", "discard", "is_member", "get_field", "delete_field"):
        with pytest.raises(WrongType, match=f"{name} needs .* 'a' .* type int"):
            await getattr(table, name)("a", 1)
    errors = await together(
        table.set_field("a", 1, 1),
        table.update("a", lambda n: n / 0),
        table.update("a", table.get),
        table.update("a", lambda _: object()),
        table.set([], 1),
    )
    kinds = [WrongType, ZeroDivisionError, ConfigError, EncodeError, ConfigError]
    assert list(map(type, errors)) == kinds
    assert await table.get("a") == 5
    for name in ("", "x" * 201, "\0", None):
        with pytest.raises(ConfigError, match="table name"):
            store.table(name)
    await store.save_encoded("_table:t", "damaged", 0, b"\xc1")
    with pytest.raises(DecodeError, match="damaged"):
        await table.pop("damaged")
    assert await table.delete("damaged")


async def test_updates_of_two_nodes_all_count(store, store_url):
    def append(items):
        items.append(len(items))
        return items

    async with node_with(store_url, "b") as other:
        tables, default = [store.table("t"), other.store.table("t")] * 15, []
        results = await together(*(t.update("a", append, default) for t in tables))
    assert sorted(map(len, results)) == list(range(1, 31))
    assert default == []
    assert repr(store.updates()) == "<RowUpdates of 0 keys>"


async def test_iteration_and_clear_go_page_by_page(store, monkeypatch):
    for module in ("search.scan", "table"):
        monkeypatch.setattr(f"clusterkit.store.{module}.PAGE", 2)
    table, other = store.table("t"), store.table("t2")
    keys = ["", "B", "a", "a\x01", "a%", "a_", "ab", "b", "é", "\uffff", "🔑"]
    content = dict.fromkeys(keys) | {"ab": bytes(100_000), "b": 1}
    await together(other.set("a", 1), *(table.set(*item) for item in content.items()))
    await table.delete("aa")
    assert [key async for key in table] == keys == sorted(keys)
    assert [item async for item in table.items()] == list(content.items())
    assert [key async for key in table.keys("a%")] == ["a%"]
    assert [value async for value in table.values("b")] == [1]
    assert [await table.delete(key) async for key in table.keys("a")] == [True] * 5
    assert await table.count() == 6
    await table.clear()
    assert [await table.count(), await other.count()] == [0, 1]
