"""A real PostgreSQL that is killed, restarted and frozen loses no acknowledged save."""

import signal
from functools import partial

import pytest
import trio

from clusterkit.errors import StoreDown, StoreFull
from clusterkit.store.state.compare_and_set import Save, SaveBatch, find_saved
from tests.promises import Promise
from tests.store.faults import saving
from tests.store.nodes import ROUNDS, node_with, together
from tests.waiting import until


@Promise("save-is-never-lost")
@pytest.mark.parametrize(
    ("fault", "how"),
    [
        ("kill_backends", signal.SIGTERM),
        ("kill_backends", signal.SIGKILL),
        ("restart", signal.SIGINT),
        ("restart", signal.SIGQUIT),
    ],
)
async def test_savers_notice_only_a_pause(postgres, postgres_url, fault, how):
    async with node_with(postgres_url) as node, saving(node.store) as progress:
        for _ in range(ROUNDS or 1):
            await trio.to_thread.run_sync(getattr(postgres, fault), how)
            await progress()


@Promise("save-is-never-lost")
async def test_a_frozen_server_is_down_and_a_late_save_replaces_nothing(
    postgres, postgres_url
):
    async with node_with(postgres_url) as node:
        store, table = node.store, node.store.table("t")
        await table.set("a", 1)
        version, _ = await store.load_encoded("_table:t", "a")
        with postgres.frozen():
            store.database().timeout = 0.2
            errors = await together(
                store.save_encoded("_table:t", "a", version, store.encode(2)),
                table.get("a"),
                table.clear(),
            )
            assert {type(error) for error in errors} == {StoreDown}
        store.database().timeout = 30
        await table.set("a", 3)
    await until(lambda: not postgres.backends())
    async with node_with(postgres_url) as node:
        assert await node.store.table("t").get("a") == 3


async def test_a_repeated_batch_gets_the_same_versions(store_url):
    async with node_with(store_url) as node:
        version = await node.store.save("k", "old", 0, 1)
        saves = [Save("k", "old", version, 1, None), Save("k", "new", 0, 2, b"\1")]
        run = partial(
            node.store.database().transact,
            lambda t: SaveBatch(saves)(t) | find_saved(saves, t),
        )
        first = await run()
        assert (len(first), await run()) == (2, first)
        await node.store.save("k", "new", first[2], None)
        assert await run() == {1: first[1]}


async def test_only_the_save_that_finds_no_room_fails(postgres):
    name = postgres.fresh_name()
    async with node_with(f"{postgres.url()}&prefix={name}_") as node:
        postgres.execute(
            f"create function {name}() returns trigger language plpgsql as "
            f"'begin raise disk_full; end'; create trigger t before insert on {name}_state "
            f"for each row when (new.key = 'b') execute function {name}()"
        )
        results = await together(*(node.store.save("k", key, 0, 1) for key in "abc"))
        assert list(map(type, results)) == [int, StoreFull, int]


async def test_nodes_with_the_same_keys_lose_no_update(store_url):
    async with (
        node_with(store_url) as a,
        node_with(store_url) as b,
        node_with(store_url) as c,
    ):
        tables = [node.store.table("t") for node in (a, b, c)] * ROUNDS
        await together(
            *(t.update(str(n), lambda n: n + 1, 0) for t in tables for n in range(300))
        )
        assert [n async for n in tables[0].values()] == [len(tables)] * 300
