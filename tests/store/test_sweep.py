"""A sweep of a large table costs what it removes."""

from clusterkit.store import sweep
from tests.promises import Promise
from tests.store.nodes import node_with


async def fill(database, table, rows):
    values = ", ".join(rows)
    await database.transact(lambda t: t.execute(f"insert into {table} values {values}"))


async def test_a_sweep_that_finds_little_stops_and_another_node_goes_on(
    store_url, monkeypatch
):
    monkeypatch.setattr(sweep, "STEP", 2)
    monkeypatch.setattr(sweep, "IDLE_STEPS", 2)
    async with node_with(store_url) as a, node_with(store_url, "b") as b:
        database = a.store.database()
        await fill(database, "ck_lock", [f"('ä{n}', 1, {{wall}})" for n in range(6)])
        await fill(database, "ck_lock", [f"('ö{n}', 1, 1)" for n in range(9)])
        for node, locks, places in (a, 15, [("lock",)]), (b, 6, []):
            await sweep.sweep(node.store.database())
            assert await database.read("select count(*) from ck_lock") == [(locks,)]
            kept = "select key from ck_state where kind = '_sweep'"
            assert await database.read(kept) == places


@Promise("save-is-never-lost")
async def test_a_sweep_passes_a_row_that_a_commit_has_locked(postgres):
    name = postgres.fresh_name()
    async with node_with(f"{postgres.url()}&schema={name}") as node:
        database = node.store.database()
        await fill(database, "ck_state", [f"('k', '{k}', 1, 1, null)" for k in "ab"])
        with postgres.connect() as other, other.transaction():
            other.execute(f"update {name}.ck_state set value = '1' where key = 'a'")
            await sweep.sweep(database)
        left = await database.read("select key, value from ck_state where kind = 'k'")
        assert left == [("a", b"1")]
