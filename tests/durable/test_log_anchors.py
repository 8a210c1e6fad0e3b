"""A missing or damaged anchor deletes a log only if its key was deleted, on both engines."""

import pytest

from tests.durable.kept_logs import Shop, stored_entries
from tests.promises import Promise
from tests.store.nodes import node_with

LOSE = "delete from ck_reminder where key <> 'k'"
DAMAGE = {
    "lost": LOSE,
    "spaces": "update ck_reminder set key = 'k  ' where key <> 'k'",
    "escaped": r"update ck_reminder set key = 'k\n\n' where key <> 'k'",
    "renamed": "update ck_reminder set name = '1e18' where key <> 'k'",
    "no control row": "delete from ck_reminder where key = 'k'",
    "no reminders": "delete from ck_reminder",
}


async def leave_store(url, *statements):
    async with node_with(url, entities=[Shop]) as node:
        await node.entity(Shop, "k").call(Shop.note, "old")
        await node.store.database().transact(lambda t: [*map(t.execute, statements)])


async def notes(node):
    return [entry.value for entry in await node.entity(Shop, "k").read(Shop.notes)]


@Promise("log-append-once")
@pytest.mark.parametrize("damage", DAMAGE.values(), ids=DAMAGE)
async def test_a_living_key_keeps_its_entries(store_url, damage):
    await leave_store(store_url, damage)
    async with node_with(store_url, entities=[Shop]) as node:
        assert await notes(node) == ["old"]
        assert await node.entity(Shop, "k").call(Shop.note, "new") == [2]
        await node.store.log_cleaner().clean(sweeps=True)
        assert await notes(node) == ["old", "new"]
        assert len(await node.store.database().read("select 1 from ck_entity_log")) == 2


@Promise("removed-data-leaves-store")
@pytest.mark.parametrize("new", [["new"], []], ids=["used again", "unused"])
@pytest.mark.parametrize(
    "deletion", ["update ck_state set value = null", "delete from ck_state"]
)
async def test_a_deletion_that_has_left_the_head_holds(store_url, deletion, new):
    await leave_store(store_url, LOSE, f"{deletion} where key = 'k'")
    async with node_with(store_url, entities=[Shop]) as node:
        assert await notes(node) == []
        if new:  # another log gives the key a state
            await node.entity(Shop, "k").call(Shop.order)
            assert await notes(node) == []
        await node.store.log_cleaner().clean(sweeps=True)
        assert await stored_entries(node) == len(new)


@Promise("log-append-once")
async def test_a_log_that_was_begun_anew_keeps_the_rows_of_both_heads(store_url):
    second = "insert into ck_log values ('shop', 'k', 'notes', 7, 1, 0, 'notes')"
    await leave_store(store_url, LOSE, second)
    async with node_with(store_url, entities=[Shop]) as node:
        assert await node.entity(Shop, "k").call(Shop.note, "new") == [1]
        await node.store.log_cleaner().clean(sweeps=True)
        assert (await notes(node), await stored_entries(node)) == (["new"], 2)
