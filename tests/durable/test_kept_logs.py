"""Every release has to go on with the store that the first one with logs left.

`python -m tests.durable.test_kept_logs FOLDER` writes such files for a new format.
"""

import shutil
import sys
from datetime import UTC, datetime
from unittest.mock import patch

import trio

from tests.durable.kept_logs import KEPT, NOTES, LaterShop, Shop, stored_entries
from tests.durable.kept_stores import ORDER, main
from tests.promises import Promise
from tests.store.nodes import node_with


async def use_kept(url):
    async with node_with(url, entities=[LaterShop]) as node:
        [order] = await node.entity(LaterShop, "ann").read(LaterShop.orders)
        assert (order.number, order.value) == (1, ORDER)
        assert (
            datetime(2026, 1, 1, tzinfo=UTC)
            < order.at
            < datetime(2027, 1, 1, tzinfo=UTC)
        )
        numbers = {}
        for key, notes in NOTES.items():
            shop = node.entity(LaterShop, key)
            assert [
                (e.number, e.value) for e in await shop.read(LaterShop.notes)
            ] == notes
            [numbers[key]] = await shop.call(Shop.note, "new")
            assert await shop.call(Shop.show) == [*notes, (numbers[key], "new")]
        assert numbers == {"ann": 3, "trimmed": 4, "emptied": 4, "gone": 1, "reborn": 2}
        # Each release tells anchors from reminders by the same columns.
        forms = "select distinct kind, due, every, stamp, retry from ck_reminder"
        assert len(await node.store.database().read(forms)) == 1
        visible = 1 + sum(len(notes) + 1 for notes in NOTES.values())
        with trio.fail_after(60):  # the removals that the store has kept
            while await stored_entries(node) != visible:
                await trio.sleep(0.02)


@Promise("old-data-opens")
async def test_a_kept_file_works(sqlite_url):
    await use_kept(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_kept_dump_works(postgres):
    postgres.execute("drop schema if exists kept_logs cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await use_kept(f"{postgres.url()}&schema=kept_logs")


async def write(url):
    """Leave a store in which the hidden entries still wait for their removal."""
    with patch("clusterkit.store.logs.cleaner.DELAY", 3600):
        async with node_with(url, entities=[Shop]) as node:
            ann, *others = shops = [node.entity(Shop, key) for key in NOTES]
            await ann.call(Shop.order)
            await ann.call(Shop.note, "one", "ключ")
            for shop in others:
                await shop.call(Shop.note, "one", "two", "three")
            _, trimmed, emptied, gone, reborn = shops
            await trimmed.call(Shop.trim, 3)
            await emptied.call(Shop.trim, 4)
            await gone.call(Shop.forget)
            await reborn.call(Shop.forget)
            await reborn.call(Shop.note, "anew")
            assert await stored_entries(node) == 16
            now = "update ck_log_removal set due = 0"
            await node.store.database().transact(lambda t: t.execute(now))


if __name__ == "__main__":
    main(sys.argv[1], write, "kept_logs")
